package main

import (
	"context"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Each function runs a member until the context is cancelled.
var clients = map[string]func(member, context.Context) error{
	"franz-go": member.runFranz,
	"sarama":   member.runSarama,
	"kafka-go": member.runKafkaGo,
}

func (m member) runFranz(running context.Context) error {
	callback := func(report func([]int32)) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			report(topics[m.topic])
		}
	}
	ctx, balancer := context.Background(), kgo.CooperativeStickyBalancer()
	switch m.protocol {
	case "consumer":
		ctx = context.WithValue(ctx, "opt_in_kafka_next_gen_balancer_beta", true)
	case "classic":
		balancer = kgo.RangeBalancer()
	}
	start := kgo.NewOffset().AtStart()
	if m.startsAtEnd {
		start = kgo.NewOffset().AtEnd()
	}
	client, err := kgo.NewClient(
		kgo.WithContext(ctx), kgo.SeedBrokers(m.bootstrap...), kgo.ClientID(m.name),
		kgo.ConsumerGroup(m.group), kgo.ConsumeTopics(m.topic), kgo.Balancers(balancer),
		kgo.DisableClientMetrics(), kgo.BlockRebalanceOnPoll(), kgo.ConsumeResetOffset(start),
		kgo.OnPartitionsAssigned(callback(m.assign)),
		kgo.OnPartitionsRevoked(callback(m.revoke)),
		kgo.OnPartitionsLost(callback(func(lost []int32) { m.say("lost", lost) })),
	)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	for running.Err() == nil {
		fetches := client.PollFetches(running)
		fetches.EachError(func(_ string, _ int32, err error) { m.say("error", err) })
		fetches.EachRecord(func(r *kgo.Record) { m.process(r.Partition, r.Offset) })
		client.AllowRebalance()
	}
	return nil
}

func (m member) runSarama(running context.Context) error {
	config := sarama.NewConfig()
	config.ClientID = m.name
	config.Version = sarama.V3_6_0_0
	if !m.startsAtEnd {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	config.Consumer.Group.Session.Timeout = 30 * time.Second
	group, err := sarama.NewConsumerGroup(m.bootstrap, m.group, config)
	if err != nil {
		return err
	}
	for running.Err() == nil {
		if err := group.Consume(running, []string{m.topic}, handler{m}); err != nil {
			m.say("error", err)
			time.Sleep(500 * time.Millisecond)
		}
	}
	return group.Close()
}

// handler receives Sarama's callbacks.
type handler struct{ member }

func (h handler) Setup(session sarama.ConsumerGroupSession) error {
	h.assign(session.Claims()[h.topic])
	return nil
}

func (h handler) Cleanup(session sarama.ConsumerGroupSession) error {
	h.revoke(session.Claims()[h.topic])
	return nil
}

func (h handler) ConsumeClaim(s sarama.ConsumerGroupSession, c sarama.ConsumerGroupClaim) error {
	for message := range c.Messages() {
		h.process(message.Partition, message.Offset)
		s.MarkMessage(message, "")
	}
	return nil
}

// runKafkaGo uses a ConsumerGroup, because a Reader does not expose its partitions.
func (m member) runKafkaGo(running context.Context) error {
	dialer := &kafka.Dialer{ClientID: m.name, Timeout: 10 * time.Second}
	start := kafka.FirstOffset
	if m.startsAtEnd {
		start = kafka.LastOffset
	}
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: m.group, Brokers: m.bootstrap, Dialer: dialer, Topics: []string{m.topic},
		StartOffset: start,
	})
	if err != nil {
		return err
	}
	for running.Err() == nil {
		if generation, err := group.Next(running); err != nil {
			m.say("error", err)
		} else {
			generation.Start(func(ctx context.Context) { m.readKafkaGo(ctx, generation, dialer) })
		}
	}
	return group.Close()
}

// readKafkaGo reads the assigned partitions until the generation ends, and then commits.
func (m member) readKafkaGo(ctx context.Context, g *kafka.Generation, dialer *kafka.Dialer) {
	var partitions []int32
	for _, assigned := range g.Assignments[m.topic] {
		partitions = append(partitions, int32(assigned.ID))
	}
	m.assign(partitions)
	var readers sync.WaitGroup
	var positions sync.Map
	for _, assigned := range g.Assignments[m.topic] {
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: m.bootstrap, Dialer: dialer, Topic: m.topic, Partition: assigned.ID,
		})
		if err := reader.SetOffset(assigned.Offset); err != nil {
			m.say("error", err)
		}
		readers.Add(1)
		go func() {
			defer reader.Close()
			defer readers.Done()
			for ctx.Err() == nil {
				if message, err := reader.FetchMessage(ctx); err == nil {
					m.process(int32(message.Partition), message.Offset)
					positions.Store(message.Partition, message.Offset+1)
				}
			}
		}()
	}
	<-ctx.Done()
	readers.Wait()
	offsets := map[int]int64{}
	for partition, offset := range positions.Range {
		offsets[partition.(int)] = offset.(int64)
	}
	if len(offsets) > 0 {
		if err := g.CommitOffsets(map[string]map[int]int64{m.topic: offsets}); err != nil {
			m.say("error", err)
		}
	}
	m.revoke(partitions)
}
