// The worker program of the scenarios; see ../../README.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"baton"
)

const month = 30 * 24 * time.Hour

func number(name string) int {
	n, _ := strconv.Atoi(os.Getenv(name))
	return n
}

func millis(name string) time.Duration { return time.Duration(number(name)) * time.Millisecond }

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func waitWhile(condition func() bool) {
	for condition() {
		time.Sleep(50 * time.Millisecond)
	}
}

func isUnfinished() bool { return !exists("finish") }

func codeOf(err error) string {
	if known := new(baton.Error); errors.As(err, &known) {
		return known.Code
	}
	return "other"
}

func repeat(ctx context.Context, g *baton.Guard, interval time.Duration, step func() error) error {
	for baton.Sleep(ctx, interval) {
		if err := step(); err != nil {
			return err
		}
	}
	fmt.Println("end", g.Partition())
	return nil
}

func use(ctx context.Context, g *baton.Guard, interval time.Duration, before func() error) error {
	return repeat(ctx, g, interval, func() error {
		if exists("outage") {
			return errors.New("the database is down")
		}
		if exists("fenced") {
			return baton.ErrLost
		}
		if err := before(); err != nil {
			return err
		}
		fmt.Println("use", g.Partition(), g.Token())
		return nil
	})
}

func nothing() error { return nil }

func interval() time.Duration { return cmp.Or(millis("INTERVAL_MS"), 100*time.Millisecond) }

func loop(ctx context.Context, g *baton.Guard) error { return use(ctx, g, interval(), nothing) }

func monthly(ctx context.Context, g *baton.Guard) error { return use(ctx, g, month, nothing) }

func blocking(_ context.Context, g *baton.Guard) error {
	waitWhile(isUnfinished)
	fmt.Println("end", g.Partition())
	return nil
}

func hog(ctx context.Context, g *baton.Guard) error {
	// One processor, so that the other tests keep theirs.
	runtime.GOMAXPROCS(1)
	var isOver atomic.Bool
	for range 4 {
		go func() {
			for !isOver.Load() {
			}
		}()
	}
	fmt.Println("hogging", g.Partition())
	waitWhile(isUnfinished)
	isOver.Store(true)
	return loop(ctx, g)
}

func offsets(ctx context.Context, g *baton.Guard) error {
	offset, found, err := g.Committed(ctx)
	if err != nil {
		return err
	}
	if found {
		fmt.Println("committed", g.Partition(), offset)
	} else {
		fmt.Println("committed", g.Partition(), "none")
	}
	if err := g.Commit(ctx, offset+1); err != nil {
		return err
	}
	fmt.Println("error", g.Partition(), codeOf(g.Commit(ctx, -5)))
	return monthly(ctx, g)
}

func cursor(ctx context.Context, g *baton.Guard) error {
	show := func() error {
		offset, metadata, found, err := g.CommittedWithMetadata(ctx)
		if found {
			fmt.Println("cursor", g.Partition(), offset, metadata)
		} else if err == nil {
			fmt.Println("cursor", g.Partition(), "none")
		}
		return err
	}
	return errors.Join(show(), g.Commit(ctx, 1), show(), g.CommitWithMetadata(ctx, 2, "page-é"), show())
}

func burn(ctx context.Context, g *baton.Guard) error {
	return repeat(ctx, g, 100*time.Millisecond, func() error {
		for began := time.Now(); g.Partition() == 0 && time.Since(began) < 10*time.Millisecond; {
		}
		return nil
	})
}

func count(ctx context.Context, g *baton.Guard) error {
	return repeat(ctx, g, 100*time.Millisecond, func() error {
		g.AddLoad(map[bool]float64{true: 100, false: 1}[g.Partition() == 0])
		return nil
	})
}

func compute(_ context.Context, g *baton.Guard) error {
	for turns := 1; g.Active(); turns++ {
		for began := time.Now(); time.Since(began) < 5*time.Millisecond; {
		}
		if turns == 10 {
			fmt.Println("turns", g.Partition())
		}
	}
	fmt.Println("end", g.Partition())
	return nil
}

func step(ctx context.Context, g *baton.Guard) error {
	return repeat(ctx, g, interval(), func() error {
		fmt.Println("inside", g.Partition())
		waitWhile(isUnfinished)
		fmt.Println("saved", g.Partition())
		return nil
	})
}

func ending(ctx context.Context, options baton.Options) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	options.Group += "-singleton"
	member, err := baton.JoinSingleton(ctx, options, monthly)
	if err != nil {
		return err
	}
	fmt.Println("ended", member.Ended())
	leave()
	err = member.Wait()
	fmt.Println("ended", member.Ended())
	return err
}

var handlers = map[string]baton.Handler{
	"compute": compute, "step": step, "serve": publish,
	"loop": loop, "monthly": monthly, "probe": monthly, "blocking": blocking, "hog": hog,
	"offsets": offsets, "cursor": cursor, "burn": burn, "count": count, "fence": fencing,
	"return": func(context.Context, *baton.Guard) error { return nil },
	"crash":  func(context.Context, *baton.Guard) error { panic("no configuration") },
}

type state struct {
	partition int
	size      int64
}

func journalSize() int64 {
	if info, err := os.Stat(os.Getenv("JOURNAL")); err == nil {
		return info.Size()
	}
	return 0
}

func appendToJournal() error {
	if os.Getenv("JOURNAL") == "" {
		return nil
	}
	file, err := os.OpenFile(os.Getenv("JOURNAL"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString("x")
	return errors.Join(err, file.Close())
}

var warm = baton.Warm[state]{
	Prepare: func(_ context.Context, u *baton.Upcoming) (state, error) {
		s, kind := state{u.Partition(), journalSize()}, map[bool]string{true: "standby", false: "move"}[u.Standby()]
		fmt.Println("prepare", s.partition, kind, cmp.Or(u.Source(), "none"), cmp.Or(u.Key(), "none"))
		if u.Value() != "" {
			fmt.Println("next", u.Key(), u.Value())
		}
		if exists("broken") {
			return s, errors.New("the snapshot is missing")
		}
		waitWhile(func() bool { return exists("hold") })
		fmt.Println("prepared", s.partition, s.size)
		return s, nil
	},
	Work: func(ctx context.Context, g *baton.Guard, s state) error {
		fmt.Println("start", g.Partition(), g.Token())
		fmt.Println("state", g.Partition(), s.size, journalSize())
		if g.Value() != "" {
			fmt.Println("value", g.Key(), g.Value())
		}
		return use(ctx, g, interval(), appendToJournal)
	},
	Discard: func(s state) { fmt.Println("discard", s.partition, s.size) },
}

func reportReadiness(ctx context.Context, options baton.Options) error {
	member, err := warm.Join(ctx, options)
	if err != nil {
		return err
	}
	go func() {
		for ready := member.Ready(); ; ready = !ready {
			fmt.Println("ready", ready)
			waitWhile(func() bool { return member.Ready() == ready })
		}
	}()
	return member.Wait()
}

func run(ctx context.Context, name string) error {
	if name == "fleet" {
		return runFleet(ctx)
	}
	options := baton.Options{
		Group:              os.Getenv("GROUP"),
		Keys:               os.Getenv("TOPIC") == "",
		InstanceID:         os.Getenv("INSTANCE_ID"),
		Rack:               os.Getenv("RACK"),
		Address:            os.Getenv("ADDRESS"),
		Pools:              strings.Fields(os.Getenv("POOLS")),
		Assignor:           os.Getenv("ASSIGNOR"),
		MaxPartitions:      number("MAX_PARTITIONS"),
		PrepareConcurrency: number("PREPARE_CONCURRENCY"),
		ProgressTimeout:    millis("PROGRESS_TIMEOUT_MS"),
		ShutdownTimeout:    millis("SHUTDOWN_TIMEOUT_MS"),
		FinishTimeout:      millis("FINISH_TIMEOUT_MS"),
		RebalanceTimeout:   millis("REBALANCE_TIMEOUT_MS"),
		MaxBackoff:         millis("MAX_BACKOFF_MS"),
	}
	if !options.Keys {
		options.Topics = []string{os.Getenv("TOPIC")}
	}
	if name == "keys" {
		changeKeys(ctx)
		return nil
	}
	if name == "ending" {
		return ending(ctx, options)
	}
	if name == "ready" {
		return reportReadiness(ctx, options)
	}
	if name == "warm" {
		return warm.Run(ctx, options)
	}
	member, err := baton.Join(ctx, options, func(ctx context.Context, g *baton.Guard) error {
		fmt.Println("start", g.Partition(), g.Token())
		return handlers[name](ctx, g)
	})
	if err != nil {
		return err
	}
	if name == "serve" {
		go acceptRequests(member)
	}
	if name == "probe" {
		go func() {
			hasKey := func(g *baton.Guard) bool { return g.Partition() == baton.Murmur2.Partition("acme", 1) }
			waitWhile(func() bool { return !slices.ContainsFunc(member.Guards(), hasKey) })
			fmt.Println("owns", 0)
		}()
		go func() {
			for {
				connected := member.Connected()
				fmt.Println("connected", connected)
				waitWhile(func() bool { return member.Connected() == connected })
			}
		}()
	}
	return member.Wait()
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	if number("LINGER") > 0 {
		go time.Sleep(month)
		defer fmt.Println("returned", 0)
	}
	if err := run(ctx, os.Args[1]); err != nil {
		fmt.Println("fatal", codeOf(err), err)
		os.Exit(1)
	}
	if number("DRAIN") > 0 {
		fmt.Println("returned", 0)
		waitWhile(isUnfinished)
		fmt.Println("drained", 0)
	}
}
