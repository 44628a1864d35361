//go:build unix

// Chaosworker is a worker for the process tests of chaos-tests/processes, like worker.rs there. It
// writes to a sink and records its beliefs. On SIGTERM it leaves and exits with 0.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"baton"
	"baton/internal/clock"
)

var (
	name          = flag.String("name", "", "the name in the records")
	servers       = flag.String("servers", "", "the nodes")
	group         = flag.String("group", "", "the group")
	topic         = flag.String("topic", "", "the topic")
	sinkAddress   = flag.String("sink", "", "the address of the sink")
	file          = flag.String("file", "", "the file for the records")
	turnMs        = flag.Int("turn-ms", 200, "the pause between two writes")
	commitEveryMs = flag.Int("commit-every-ms", 1_000, "the time between two commits")
	prepareMs     = flag.Int("prepare-ms", -1, "the time to prepare a partition, if it does")
	maxPartitions = flag.Int("max-partitions", 0, "the most partitions")
)

func millis(ms *int) time.Duration { return time.Duration(*ms) * time.Millisecond }

type worker struct {
	label   string
	records *os.File
	// calls numbers the commits.
	calls atomic.Int64

	mu      sync.Mutex
	sink    net.Conn
	answers *bufio.Reader
}

// record makes one write, so a kill loses no event.
func (w *worker) record(kind string, at time.Duration, fields ...any) {
	fmt.Fprintln(w.records, append([]any{kind, int64(at), w.label}, fields...)...)
}

// ask sends the request that line returns when the connection is free. The sink answers with the
// count, unless it refuses the token.
func (w *worker) ask(line func() (string, error)) (count int64, isAccepted bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	request, err := line()
	if err != nil {
		return 0, false, err
	}
	fmt.Fprintln(w.sink, request)
	answer, err := w.answers.ReadString('\n')
	if err != nil {
		log.Fatal(err)
	}
	if answer, isAccepted = strings.CutPrefix(strings.TrimSpace(answer), "ok "); isAccepted {
		count, err = strconv.ParseInt(answer, 10, 64)
	}
	return count, isAccepted, err
}

func (w *worker) prepare(ctx context.Context, u *baton.Upcoming) (int64, error) {
	count, _, err := w.ask(func() (string, error) { return fmt.Sprint("read ", u, " ", w.label), nil })
	baton.Sleep(ctx, millis(prepareMs))
	return count, err
}

// work counts in the sink: each write depends on the value before it. The prepared count is stale
// until the answer to the registration replaces it.
func (w *worker) work(ctx context.Context, g *baton.Guard, count int64) error {
	used, isRegistered, committed := clock.Now(), false, int64(0)
	commitAt := used + millis(commitEveryMs)
	// The lease may have expired since the grant, if the process was suspended.
	if _, err := g.Check(); err != nil {
		return err
	}
	w.record("grant", used, g, g.Token())
	defer func() {
		// After a loss, others may have had the partition for some time.
		if now := clock.Now(); g.Remaining() > 0 {
			used = now
		} else {
			w.record("fenced", now, "lost")
		}
		w.record("stop", used, g, g.Token())
	}()
	for ok := true; ok; ok = baton.Sleep(ctx, millis(turnMs)) {
		stored, isAccepted, err := w.ask(func() (string, error) {
			// The time is taken before the check, so the write began under the lease.
			at, remaining := clock.Now(), g.Remaining()
			if _, err := g.Check(); err != nil {
				return "", err
			}
			used = at
			w.record("lease", at, int64(at+remaining))
			w.record("use", at, g, g.Token())
			if isRegistered {
				return fmt.Sprintf("write %s %d %s %d", g, g.Token(), w.label, count+1), nil
			}
			return fmt.Sprintf("register %s %d %s", g, g.Token(), w.label), nil
		})
		if err != nil {
			return err
		} else if isAccepted {
			count, isRegistered = stored, true
		}
		if isRegistered && count > committed && clock.Now() >= commitAt {
			if w.commit(ctx, g, count) {
				committed = count
			}
			commitAt = clock.Now() + millis(commitEveryMs)
		}
	}
	return nil
}

func (w *worker) commit(ctx context.Context, g *baton.Guard, count int64) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	call := w.calls.Add(1)
	w.record("commit", clock.Now(), call, g, g.Token(), call, count)
	if err := g.Commit(ctx, count); err != nil {
		log.Print("commit: ", err)
		return false
	}
	w.record("response", clock.Now(), call, g, "accepted")
	w.record("acked", clock.Now(), g, g.Token(), count)
	return true
}

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	records, fileErr := os.OpenFile(*file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	sink, sinkErr := net.Dial("tcp", *sinkAddress)
	if err := errors.Join(fileErr, sinkErr); err != nil {
		log.Fatal(err)
	}
	w := &worker{label: *name + "-0", records: records, sink: sink, answers: bufio.NewReader(sink)}
	options := baton.Options{
		Connection:       baton.Connection{Servers: []string{*servers}},
		Group:            *group,
		Topics:           []string{*topic},
		RebalanceTimeout: 20 * time.Second,
		MaxPartitions:    *maxPartitions,
	}
	var err error
	if *prepareMs >= 0 {
		err = baton.Warm[int64]{Prepare: w.prepare, Work: w.work}.Run(ctx, options)
	} else {
		err = baton.Run(ctx, options, func(ctx context.Context, g *baton.Guard) error { return w.work(ctx, g, 0) })
	}
	if err != nil {
		log.Fatal(err)
	}
}
