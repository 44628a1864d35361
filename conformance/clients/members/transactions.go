// Transactional producers with default settings. Each commit is one transaction.
package main

import (
	"context"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

func (m *member) runTransactions(client string) {
	start := m.saramaTransactions
	if client == "franz-go" {
		start = m.franzTransactions
	}
	transact := start()
	for commands := readCommands(); <-commands == "commit"; {
		m.finish("commit", transact())
	}
}

func (m *member) franzTransactions() func() error {
	options := []kgo.Opt{kgo.SeedBrokers(m.bootstrap...), kgo.TransactionalID(m.group)}
	if config := tlsConfig(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	client, err := kgo.NewClient(options...)
	check("start", err)
	return func() error {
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
	}
}

func (m *member) saramaProducer() sarama.SyncProducer {
	config := saramaConfig()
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

func (m *member) saramaTransactions() func() error {
	producer := m.saramaProducer()
	return func() error {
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
	}
}
