// The member of segmentio/kafka-go. Its Reader does not tell which partitions it has, so this uses
// the ConsumerGroup on which a Reader is built.
package main

import (
	"context"
	"log"
	"maps"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

// generation has the next offset of each partition that was read in one generation of the group.
type generation struct {
	*kafka.Generation
	sync.Mutex
	next map[int]int64
}

func (m *member) runKafkaGo() {
	dialer := &kafka.Dialer{Timeout: 10 * time.Second, TLS: tlsConfig()}
	if hasDefaults {
		m.session = 0
	}
	subscribes()
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID:             m.group,
		Brokers:        m.bootstrap,
		Dialer:         dialer,
		Topics:         []string{m.topic},
		SessionTimeout: m.session,
	})
	check("start", err)
	generations := make(chan *generation, 100)
	go func() {
		for {
			joined, err := group.Next(context.Background())
			if err == kafka.ErrGroupClosed {
				return
			}
			if err != nil {
				log.Print("join: ", err)
				continue
			}
			g := &generation{Generation: joined, next: map[int]int64{}}
			generations <- g
			g.Start(func(ctx context.Context) { m.readKafkaGo(ctx, g, dialer) })
		}
	}()
	var current *generation
	for command := range readCommands() {
		if command == "close" {
			check("close", group.Close())
			return
		}
		for current == nil || len(generations) > 0 {
			current = <-generations
		}
		current.Lock()
		offsets := maps.Clone(current.next)
		current.Unlock()
		m.finish(command, current.CommitOffsets(map[string]map[int]int64{m.topic: offsets}))
	}
}

// readKafkaGo reads the assigned partitions until the generation ends.
func (m *member) readKafkaGo(ctx context.Context, g *generation, dialer *kafka.Dialer) {
	partitions := []int32{}
	for _, assigned := range g.Assignments[m.topic] {
		partitions = append(partitions, int32(assigned.ID))
	}
	m.assign(partitions, true)
	defer m.assign(partitions, false)
	var readers sync.WaitGroup
	for _, assigned := range g.Assignments[m.topic] {
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: m.bootstrap, Dialer: dialer, Topic: m.topic, Partition: assigned.ID,
			MaxWait: time.Second,
		})
		check("seek", reader.SetOffset(assigned.Offset))
		readers.Add(1)
		go func() {
			defer reader.Close()
			defer readers.Done()
			for ctx.Err() == nil {
				if message, err := reader.FetchMessage(ctx); err == nil {
					g.Lock()
					g.next[message.Partition] = message.Offset + 1
					g.Unlock()
					m.say("record %s", message.Value)
				}
			}
		}()
	}
	<-ctx.Done()
	readers.Wait()
}
