// One member of a group: see README.md.
//
// usage: member CLIENT PROTOCOL BOOTSTRAP GROUP TOPIC
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

type member struct {
	protocol, group, topic, instance string
	bootstrap                        []string
	session                          time.Duration

	sync.Mutex
	assigned map[int32]bool
}

var hasDefaults = os.Getenv("DEFAULTS") != ""

func check(action string, err error) {
	if err != nil {
		log.Fatal(action, ": ", err)
	}
}

func (m *member) say(format string, args ...any) {
	m.Lock()
	defer m.Unlock()
	fmt.Printf(format+"\n", args...)
}

// finish reports the end of a command.
func (m *member) finish(command string, err error) {
	if err != nil {
		log.Print(command, ": ", err)
		m.say("failed")
		return
	}
	m.say("done")
}

func (m *member) assign(partitions []int32, owned bool) {
	m.Lock()
	defer m.Unlock()
	for _, p := range partitions {
		if owned {
			m.assigned[p] = true
		} else {
			delete(m.assigned, p)
		}
	}
	all := []int{}
	for p := range m.assigned {
		all = append(all, int(p))
	}
	slices.Sort(all)
	fmt.Print("assigned ", time.Now().UnixMilli())
	for _, p := range all {
		fmt.Print(" ", p)
	}
	fmt.Println()
}

// tlsConfig is nil without the CA in KAFKA_CA.
func tlsConfig() *tls.Config {
	file := os.Getenv("KAFKA_CA")
	if file == "" {
		return nil
	}
	ca, err := os.ReadFile(file)
	check("CA", err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{RootCAs: roots}
}

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Net.TLS.Config = tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	return config
}

// subscribes prints the time from which the group can know of this member.
func subscribes() {
	fmt.Println("subscribes", time.Now().UnixMilli())
}

func readCommands() <-chan string {
	commands := make(chan string)
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			commands <- lines.Text()
		}
		commands <- "close"
	}()
	return commands
}

func main() {
	args := os.Args[1:]
	m := member{protocol: args[1], bootstrap: strings.Split(args[2], ","), group: args[3], topic: args[4]}
	m.assigned = map[int32]bool{}
	m.instance, m.session = os.Getenv("INSTANCE"), 10*time.Second
	if m.instance != "" {
		m.session = 45 * time.Second
	}
	if m.protocol == "transactions" {
		m.runTransactions(args[0])
		return
	}
	switch args[0] {
	case "franz-go":
		m.runFranz()
	case "kafka-go":
		m.runKafkaGo()
	default:
		m.runSarama()
	}
}

func (m *member) runFranz() {
	ctx := context.Background()
	if m.protocol == "consumer" {
		ctx = context.WithValue(ctx, "opt_in_kafka_next_gen_balancer_beta", true)
	}
	changed := func(owned bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			for _, partitions := range topics {
				m.assign(partitions, owned)
			}
		}
	}
	subscribes()
	options := []kgo.Opt{
		kgo.WithContext(ctx),
		kgo.SeedBrokers(m.bootstrap...),
		kgo.ConsumerGroup(m.group),
		kgo.ConsumeTopics(m.topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(changed(true)),
		kgo.OnPartitionsRevoked(changed(false)),
		kgo.OnPartitionsLost(changed(false)),
	}
	if !hasDefaults {
		options = append(options,
			kgo.SessionTimeout(m.session),
			kgo.HeartbeatInterval(time.Second),
			kgo.FetchMaxWait(500*time.Millisecond),
			kgo.MetadataMinAge(time.Second),
			kgo.MetadataMaxAge(2*time.Second),
		)
	}
	if config := tlsConfig(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if m.protocol == "classic" {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if strings.HasPrefix(m.topic, "^") {
		options = append(options, kgo.ConsumeRegex())
	}
	if m.instance != "" {
		options = append(options, kgo.InstanceID(m.instance))
	}
	var client *kgo.Client
	var session *kgo.GroupTransactSession
	var err error
	if os.Getenv("TRANSACTIONS") == "" {
		client, err = kgo.NewClient(options...)
	} else {
		options = append(options, kgo.TransactionalID(m.group+"-copy"))
		if session, err = kgo.NewGroupTransactSession(options...); err == nil {
			client = session.Client()
		}
	}
	check("start", err)
	values := [][]byte{}
	for commands := readCommands(); ; {
		select {
		case command := <-commands:
			switch command {
			case "close":
				client.Close()
				return
			case "commit":
				m.finish(command, client.CommitUncommittedOffsets(ctx))
			default:
				m.copyFranz(ctx, session, values, command == "copy")
				m.finish(command, nil)
			}
			values = nil
		default:
			wait, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			fetches := client.PollFetches(wait)
			cancel()
			fetches.EachRecord(func(r *kgo.Record) {
				values = append(values, r.Value)
				m.say("record %s", r.Value)
			})
		}
	}
}

func (m *member) copyFranz(ctx context.Context, session *kgo.GroupTransactSession, values [][]byte, isCommitted bool) {
	check("begin", session.Begin())
	for _, value := range values {
		record := &kgo.Record{Topic: m.topic + "-copy", Value: value}
		check("produce", session.ProduceSync(ctx, record).FirstErr())
	}
	committed, err := session.End(ctx, kgo.TransactionEndTry(isCommitted))
	check("end", err)
	if committed != isCommitted {
		log.Fatal("the transaction was aborted")
	}
}

// handler receives the records of sarama.
type handler struct {
	*member
	sessions chan sarama.ConsumerGroupSession
	messages chan *sarama.ConsumerMessage
}

func (h handler) Setup(session sarama.ConsumerGroupSession) error {
	for _, partitions := range session.Claims() {
		h.assign(partitions, true)
	}
	h.sessions <- session
	return nil
}

func (h handler) Cleanup(session sarama.ConsumerGroupSession) error {
	for _, partitions := range session.Claims() {
		h.assign(partitions, false)
	}
	return nil
}

func (h handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		h.messages <- message
		h.say("record %s", message.Value)
	}
	return nil
}

func (m *member) runSarama() {
	config := saramaConfig()
	config.Version = sarama.V3_6_0_0
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	if !hasDefaults {
		config.Consumer.Group.Session.Timeout = m.session
		config.Consumer.Group.Heartbeat.Interval = time.Second
	}
	config.Consumer.Group.InstanceId = m.instance
	if os.Getenv("ONE_IN_FLIGHT") != "" {
		config.Net.MaxOpenRequests = 1
	}
	subscribes()
	client, err := sarama.NewConsumerGroup(m.bootstrap, m.group, config)
	check("start", err)
	h := handler{m, make(chan sarama.ConsumerGroupSession, 100), make(chan *sarama.ConsumerMessage, 10_000)}
	go func() {
		for {
			if err := client.Consume(context.Background(), []string{m.topic}, h); err != nil {
				log.Print("consume: ", err)
				time.Sleep(100 * time.Millisecond)
			}
		}
	}()
	var current sarama.ConsumerGroupSession
	for commands := readCommands(); ; {
		select {
		case current = <-h.sessions:
		case command := <-commands:
			messages := []*sarama.ConsumerMessage{}
			for len(h.messages) > 0 {
				messages = append(messages, <-h.messages)
			}
			switch command {
			case "close":
				check("close", client.Close())
				return
			case "commit":
				// The messages may be those of a newer session.
				for len(h.sessions) > 0 {
					current = <-h.sessions
				}
				m.finish(command, m.commitSarama(current, messages))
			default:
				m.copySarama(messages, command == "copy")
				m.finish(command, nil)
			}
		}
	}
}

// commitSarama commits until the offsets are stored. When the coordinator has changed, sarama sends
// offsets again only with the next commit, and reports no error. A session that has ended sends none.
func (m *member) commitSarama(session sarama.ConsumerGroupSession, messages []*sarama.ConsumerMessage) error {
	// Also what an earlier command has failed to store.
	session.Commit()
	admin, err := sarama.NewClusterAdmin(m.bootstrap, saramaConfig())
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

func (m *member) copySarama(messages []*sarama.ConsumerMessage, isCommitted bool) {
	producer := m.saramaProducer()
	check("begin", producer.BeginTxn())
	for _, message := range messages {
		copied := &sarama.ProducerMessage{Topic: m.topic + "-copy", Value: sarama.ByteEncoder(message.Value)}
		_, _, err := producer.SendMessage(copied)
		check("produce", err)
		check("offset", producer.AddMessageToTxn(message, m.group, nil))
	}
	if isCommitted {
		check("commit", producer.CommitTxn())
	} else {
		check("abort", producer.AbortTxn())
	}
	check("close", producer.Close())
}
