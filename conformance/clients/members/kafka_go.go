package main

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
)

// generation has the next offset of each partition that was read in one generation of the group.
type generation struct {
	*kafka.Generation
	sync.Mutex
	next map[int]int64
}

func (g *generation) commit(topic string) error {
	g.Lock()
	offsets := maps.Clone(g.next)
	g.Unlock()
	if len(offsets) == 0 {
		return nil
	}
	return g.CommitOffsets(map[string]map[int]int64{topic: offsets})
}

// runKafkaGo uses a ConsumerGroup, because a Reader does not expose its partitions.
func (m *member) runKafkaGo() error {
	dialer := &kafka.Dialer{ClientID: m.options["client_id"], Timeout: 10 * time.Second, TLS: tlsConfig()}
	start := kafka.FirstOffset
	if m.startsAtEnd() {
		start = kafka.LastOffset
	}
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: m.group, Brokers: m.bootstrap, Dialer: dialer, Topics: []string{m.topic},
		StartOffset: start, SessionTimeout: m.duration("session_ms"),
	})
	if err != nil {
		return err
	}
	var current atomic.Pointer[generation]
	go m.serve(func(string) error { return current.Load().commit(m.topic) })
	for m.running.Err() == nil {
		joined, err := group.Next(m.running)
		if err != nil {
			m.say("error", err)
			continue
		}
		g := &generation{Generation: joined, next: map[int]int64{}}
		current.Store(g)
		g.Start(func(ctx context.Context) { m.readKafkaGo(ctx, g, dialer) })
	}
	return group.Close()
}

// readKafkaGo reads the assigned partitions until the generation ends.
func (m *member) readKafkaGo(ctx context.Context, g *generation, dialer *kafka.Dialer) {
	var partitions []int32
	for _, assigned := range g.Assignments[m.topic] {
		partitions = append(partitions, int32(assigned.ID))
	}
	m.assign(partitions)
	var readers sync.WaitGroup
	for _, assigned := range g.Assignments[m.topic] {
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: m.bootstrap, Dialer: dialer, Topic: m.topic, Partition: assigned.ID,
			MaxWait: time.Second,
		})
		check("seek", reader.SetOffset(assigned.Offset))
		readers.Go(func() {
			// Closing waits for the current fetch.
			defer func() { go reader.Close() }()
			for ctx.Err() == nil {
				if message, err := reader.FetchMessage(ctx); err == nil {
					g.Lock()
					g.next[message.Partition] = message.Offset + 1
					g.Unlock()
					m.process(int32(message.Partition), message.Offset, message.Value)
				}
			}
		})
	}
	<-ctx.Done()
	readers.Wait()
	if !m.commitsManually() {
		if err := g.commit(m.topic); err != nil {
			m.say("error", err)
		}
	}
	m.revoke(partitions)
}
