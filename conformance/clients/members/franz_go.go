package main

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func (m *member) franzConnection() []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(m.bootstrap...)}
	if config := tlsConfig(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if m.has("client_id") {
		options = append(options, kgo.ClientID(m.options["client_id"]))
	}
	return options
}

func (m *member) franzOptions() []kgo.Opt {
	callback := func(report func([]int32)) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			for _, partitions := range topics {
				report(partitions)
			}
		}
	}
	revoke := func(ctx context.Context, client *kgo.Client, topics map[string][]int32) {
		if m.options["commits"] == "on-revoke" {
			if err := client.CommitUncommittedOffsets(ctx); err != nil {
				m.say("error", err)
			}
		}
		callback(m.revoke)(ctx, client, topics)
	}
	start := kgo.NewOffset().AtStart()
	if m.startsAtEnd() {
		start = kgo.NewOffset().AtEnd()
	}
	options := append(m.franzConnection(),
		kgo.ConsumerGroup(m.group), kgo.ConsumeTopics(m.topic), kgo.ConsumeResetOffset(start),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(callback(m.assign)),
		kgo.OnPartitionsRevoked(revoke),
		kgo.OnPartitionsLost(callback(func(lost []int32) { m.say("lost", lost) })),
	)
	switch m.protocol {
	case "consumer":
		optIn := context.WithValue(context.Background(), "opt_in_kafka_next_gen_balancer_beta", true)
		options = append(options, kgo.WithContext(optIn))
	case "classic":
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if m.commitsManually() {
		options = append(options, kgo.DisableAutoCommit())
	}
	if strings.HasPrefix(m.topic, "^") {
		options = append(options, kgo.ConsumeRegex())
	}
	if m.has("instance") {
		options = append(options, kgo.InstanceID(m.options["instance"]))
	}
	if m.has("session_ms") {
		options = append(options, kgo.SessionTimeout(m.duration("session_ms")))
	}
	if m.has("quick") {
		options = append(options,
			kgo.HeartbeatInterval(time.Second), kgo.FetchMaxWait(500*time.Millisecond),
			kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(2*time.Second),
		)
	}
	return options
}

func (m *member) runFranz() (err error) {
	var client *kgo.Client
	var session *kgo.GroupTransactSession
	if m.has("transactional") {
		options := append(m.franzOptions(), kgo.TransactionalID(m.group+"-copy"))
		if session, err = kgo.NewGroupTransactSession(options...); err == nil {
			client = session.Client()
		}
	} else {
		client, err = kgo.NewClient(m.franzOptions()...)
	}
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	var values [][]byte
	for m.running.Err() == nil {
		values = append(values, m.pollFranz(client)...)
		if len(m.commands) == 0 {
			continue
		}
		if command := <-m.commands; command == "commit" {
			m.finish(client.CommitUncommittedOffsets(context.Background()))
		} else {
			m.finish(m.copyFranz(session, values, command == "copy"))
		}
		values = nil
	}
	time.Sleep(m.duration("close_ms"))
	return nil
}

func (m *member) pollFranz(client *kgo.Client) (values [][]byte) {
	wait, cancel := context.WithTimeout(m.running, cmp.Or(m.duration("poll_ms"), time.Second/10))
	defer cancel()
	defer client.AllowRebalance()
	fetches := client.PollFetches(wait)
	fetches.EachError(func(_ string, _ int32, err error) {
		if !errors.Is(err, wait.Err()) {
			m.say("error", err)
		}
	})
	fetches.EachRecord(func(r *kgo.Record) {
		m.process(r.Partition, r.Offset, r.Value)
		values = append(values, r.Value)
	})
	return values
}

func (m *member) copyFranz(session *kgo.GroupTransactSession, values [][]byte, isCommitted bool) error {
	ctx := context.Background()
	check("begin", session.Begin())
	for _, value := range values {
		record := &kgo.Record{Topic: m.topic + "-copy", Value: value}
		check("produce", session.ProduceSync(ctx, record).FirstErr())
	}
	committed, err := session.End(ctx, kgo.TransactionEndTry(isCommitted))
	if err == nil && committed != isCommitted {
		return errors.New("the transaction was aborted")
	}
	return err
}

func (m *member) runFranzTransactions() error {
	client, err := kgo.NewClient(append(m.franzConnection(), kgo.TransactionalID(m.group))...)
	if err != nil {
		return err
	}
	m.serve(func(string) error {
		ctx := context.Background()
		// This aborts a transaction that has failed, and otherwise does nothing.
		if err := client.EndTransaction(ctx, kgo.TryAbort); err != nil {
			return err
		}
		check("begin", client.BeginTransaction())
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: m.topic}).FirstErr(); err != nil {
			return err
		}
		return client.EndTransaction(ctx, kgo.TryCommit)
	})
	return nil
}
