// Hosts groups of four franz-go consumers for shutdowns.py: see README.md.
//
// usage: consumers CLIENT PROTOCOL COMMITS BOOTSTRAP TOPIC GROUP ...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const consumers = 4

type group struct {
	name string
	// Ends when the group is told to stop. The gap is set by then.
	running context.Context
	stop    context.CancelFunc
	gap     time.Duration
}

func main() {
	groups := map[string]*group{}
	var all sync.WaitGroup
	for _, name := range os.Args[6:] {
		g := &group{name: name}
		g.running, g.stop = context.WithCancel(context.Background())
		groups[name] = g
		for number := range consumers {
			all.Go(func() { g.consume(number) })
		}
	}
	for range groups {
		var name string
		var ms int
		if _, err := fmt.Scan(&name, &ms); err != nil {
			log.Fatal(err)
		}
		groups[name].gap = time.Duration(ms) * time.Millisecond
		groups[name].stop()
	}
	all.Wait()
}

func (g *group) consume(number int) {
	ctx, topic, count := context.Background(), os.Args[5], 0
	if os.Args[2] == "consumer" {
		ctx = context.WithValue(ctx, "opt_in_kafka_next_gen_balancer_beta", true)
	}
	report := func(change int) {
		count += change
		fmt.Println("owns", g.name, number, count)
	}
	client, err := kgo.NewClient(
		kgo.WithContext(ctx),
		kgo.SeedBrokers(strings.Split(os.Args[4], ",")...),
		kgo.ConsumerGroup(g.name),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, added map[string][]int32) {
			report(len(added[topic]))
		}),
		// Automatic commits leave out the last poll, so applications commit here.
		kgo.OnPartitionsRevoked(func(ctx context.Context, client *kgo.Client, gone map[string][]int32) {
			if err := client.CommitUncommittedOffsets(ctx); err != nil {
				log.Print(err)
			}
			report(-len(gone[topic]))
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for g.running.Err() == nil {
		client.PollFetches(g.running).EachRecord(func(record *kgo.Record) {
			fmt.Println("processed", g.name, record.Partition, record.Offset)
		})
	}
	time.Sleep(time.Duration(number) * g.gap)
	client.Close()
}
