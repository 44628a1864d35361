package main

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

func (m *member) saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = cmp.Or(m.options["client_id"], config.ClientID)
	config.Net.TLS.Config = tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	return config
}

// handler receives Sarama's callbacks.
type handler struct {
	*member
	sync.Mutex
	session sarama.ConsumerGroupSession
	// The messages since the last command.
	messages []*sarama.ConsumerMessage
}

func (h *handler) Setup(session sarama.ConsumerGroupSession) error {
	h.Lock()
	h.session = session
	h.Unlock()
	h.assign(session.Claims()[h.topic])
	return nil
}

func (h *handler) Cleanup(session sarama.ConsumerGroupSession) error {
	h.revoke(session.Claims()[h.topic])
	return nil
}

func (h *handler) ConsumeClaim(s sarama.ConsumerGroupSession, c sarama.ConsumerGroupClaim) error {
	for message := range c.Messages() {
		h.Lock()
		h.process(message.Partition, message.Offset, message.Value)
		s.MarkMessage(message, "")
		h.messages = append(h.messages, message)
		h.Unlock()
	}
	return nil
}

func (h *handler) execute(command string) error {
	h.Lock()
	session, messages := h.session, h.messages
	h.messages = nil
	h.Unlock()
	if command == "commit" {
		return h.commitSarama(session, messages)
	}
	return h.copySarama(messages, command == "copy")
}

func (m *member) runSarama() error {
	config := m.saramaConfig()
	config.Version = sarama.V3_6_0_0
	if !m.startsAtEnd() {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	config.Consumer.Offsets.AutoCommit.Enable = !m.commitsManually()
	config.Consumer.Group.InstanceId = m.options["instance"]
	if m.has("session_ms") {
		config.Consumer.Group.Session.Timeout = m.duration("session_ms")
	}
	if m.has("quick") {
		config.Consumer.Group.Heartbeat.Interval = time.Second
	}
	if m.has("one_in_flight") {
		config.Net.MaxOpenRequests = 1
	}
	group, err := sarama.NewConsumerGroup(m.bootstrap, m.group, config)
	if err != nil {
		return err
	}
	h := &handler{member: m}
	go m.serve(h.execute)
	for m.running.Err() == nil {
		if err := group.Consume(m.running, []string{m.topic}, h); err != nil {
			m.say("error", err)
			time.Sleep(500 * time.Millisecond)
		}
	}
	return group.Close()
}

// commitSarama commits until the offsets are stored. When the coordinator has changed, sarama sends
// offsets again only with the next commit, and reports no error. A session that has ended sends none.
func (m *member) commitSarama(session sarama.ConsumerGroupSession, messages []*sarama.ConsumerMessage) error {
	// Also what an earlier command has failed to store.
	session.Commit()
	admin, err := sarama.NewClusterAdmin(m.bootstrap, m.saramaConfig())
	if err != nil {
		return err
	}
	defer admin.Close()
	next := map[int32]int64{}
	for _, message := range messages {
		next[message.Partition] = message.Offset + 1
	}
	for len(next) > 0 {
		if err := context.Cause(session.Context()); err != nil {
			return err
		}
		session.Commit()
		response, err := admin.ListConsumerGroupOffsets(m.group, map[string][]int32{m.topic: session.Claims()[m.topic]})
		if err != nil {
			return err
		}
		for partition, offset := range next {
			if block := response.GetBlock(m.topic, partition); block == nil || block.Offset >= offset {
				delete(next, partition)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

func (m *member) copySarama(messages []*sarama.ConsumerMessage, isCommitted bool) error {
	producer := m.saramaProducer()
	defer producer.Close()
	check("begin", producer.BeginTxn())
	for _, message := range messages {
		copied := &sarama.ProducerMessage{Topic: m.topic + "-copy", Value: sarama.ByteEncoder(message.Value)}
		_, _, err := producer.SendMessage(copied)
		check("produce", err)
		check("offset", producer.AddMessageToTxn(message, m.group, nil))
	}
	if isCommitted {
		return producer.CommitTxn()
	}
	return producer.AbortTxn()
}

func (m *member) saramaProducer() sarama.SyncProducer {
	config := m.saramaConfig()
	config.Version = sarama.V3_6_0_0
	config.Producer.Idempotent = true
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Transaction.ID = m.group + "-copy"
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(m.bootstrap, config)
	check("producer", err)
	return producer
}

func (m *member) runSaramaTransactions() error {
	producer := m.saramaProducer()
	m.serve(func(string) error {
		if producer.TxnStatus()&sarama.ProducerTxnFlagReady == 0 {
			if err := producer.AbortTxn(); err != nil {
				return err
			}
		}
		check("begin", producer.BeginTxn())
		if _, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: m.topic}); err != nil {
			return err
		}
		return producer.CommitTxn()
	})
	return nil
}
