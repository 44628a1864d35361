package baton

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"baton/internal/hook"
	"baton/internal/transport"
)

// The scenarios in ../scenarios cover what all libraries share. These tests cover the rest of the
// API, and run it under the race detector.

var quiet = slog.New(slog.NewTextHandler(&bytes.Buffer{}, &slog.HandlerOptions{Level: slog.LevelError + 1}))

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out:", what)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func serverBinary(t *testing.T) string {
	if binary := os.Getenv("BATON"); binary != "" {
		return binary
	}
	binary := filepath.Join(cmp.Or(os.Getenv("CARGO_TARGET_DIR"), "target"), "debug", "baton")
	if !filepath.IsAbs(binary) {
		binary = filepath.Join("..", "..", binary)
	}
	if _, err := os.Stat(binary); err != nil && os.Getenv("BATON_NO_SKIPS") == "" {
		t.Skip("needs the server: run `cargo build`, or set BATON")
	}
	if output, err := rebuildServer(); err != nil {
		t.Fatalf("cannot build the server: %v\n%s", err, output)
	}
	return binary
}

// rebuildServer keeps the tests from using a server from an older commit.
var rebuildServer = sync.OnceValues(func() ([]byte, error) {
	cargo := exec.Command("cargo", "build", "--quiet", "-p", "baton-server")
	cargo.Dir = filepath.Join("..", "..")
	return cargo.CombinedOutput()
})

// A timeout runs no cleanup, so on Linux these make the node die with the thread that starts it.
var nodeAttributes syscall.SysProcAttr

var readyLine = regexp.MustCompile(`(?m)^ready http=(\S+).*\n`)

func startNode(t *testing.T) Connection {
	node := exec.Command(serverBinary(t), "dev", "--nodes", "1", "--data", t.TempDir(), "--http-port", "0")
	output := must(os.Create(filepath.Join(t.TempDir(), "output")))
	defer output.Close()
	node.Stdout, node.Stderr, node.SysProcAttr = output, os.Stderr, &nodeAttributes
	runtime.LockOSThread() // The thread now lives as long as the test.
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(node.Process.Signal(syscall.SIGTERM), node.Wait()) })
	var ready [][]byte
	eventually(t, "the node is ready", func() bool {
		ready = readyLine.FindSubmatch(must(os.ReadFile(output.Name())))
		return ready != nil
	})
	c := Connection{Servers: []string{string(ready[1])}, Logger: quiet}
	eventually(t, "the node takes keys", func() bool {
		_, err := must(NewKeys("ready", c)).Add(context.Background(), "key")
		return err == nil
	})
	return c
}

// newGroup has a long session, so that no lease expires because the machine is busy.
func newGroup(t *testing.T, c Connection, keys ...string) Options {
	group := t.Name()
	must(must(NewKeys(group, c)).Add(context.Background(), keys...))
	setSession(t, c, group)
	return Options{Connection: c, Group: group, Keys: true}
}

func setSession(t *testing.T, c Connection, group string) {
	configure(t, c, group, map[string]any{"consumer.session.timeout.ms": 60_000})
}

func configure(t *testing.T, c Connection, group string, settings map[string]any) {
	client, _, _ := c.client(group)
	path := transport.GroupPath(group) + "/config"
	request := transport.Request{Method: "PATCH", Path: path, Body: settings, Timeout: time.Minute}
	if failure := client.Do(context.Background(), request, nil); failure != nil {
		t.Fatal(failure)
	}
}

func idle(ctx context.Context, _ *Guard) error {
	<-ctx.Done()
	return nil
}

// started returns a member, and a function that makes it leave.
func started(t *testing.T, join func(context.Context) (*Member, error)) (*Member, func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	member := must(join(ctx))
	leave := func() error {
		cancel()
		return member.Wait()
	}
	t.Cleanup(func() { _ = leave() })
	return member, leave
}

func join(t *testing.T, o Options, h Handler) (*Member, func() error) {
	return started(t, func(ctx context.Context) (*Member, error) { return Join(ctx, o, h) })
}

func TestWithANode(t *testing.T) {
	c := startNode(t)
	for name, test := range map[string]func(*testing.T, Connection){
		"commits at revocation": commitsAtRevocationReachTheNextOwner,
		"keys and routes":       keysAndRoutes,
		"states":                eachStateIsUsedOrDiscardedOnce,
		"singleton":             singletonRunsOnce,
		"goexit":                goexitIsAFailure,
		"shutdown timeout":      hungHandlerEndsTheMemberWithAnError,
		"blocked log":           blockedLogStopsNothing,
		"published state":       requestsGetTheNewestStateOfTheirType,
		"running requests":      noRequestRunsOnceTheHandlerMustStop,
	} {
		t.Run(name, func(t *testing.T) { test(t, c) })
	}
}

func tenants(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("a/%d 🦀", i))
	}
	return names
}

func commitsAtRevocationReachTheNextOwner(t *testing.T, c Connection) {
	o := newGroup(t, c, tenants(200)...)
	var read, inherited atomic.Int64
	handler := func(ctx context.Context, g *Guard) error {
		patient, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		offset, found, err := g.Committed(patient)
		if read.Add(1); err != nil || (found && offset != int64(g.Partition())) {
			t.Errorf("%s has %d: %v", g, offset, err)
		} else if found {
			inherited.Add(1)
		}
		<-ctx.Done()
		if err := g.Commit(patient, int64(g.Partition())); err != nil || context.Cause(ctx) != error(ErrRevoked) {
			t.Errorf("%s ended with %v: %v", g, context.Cause(ctx), err)
		}
		return nil
	}
	first, leave := join(t, o, handler)
	eventually(t, "all are read", func() bool { return read.Load() == 200 })
	old := first.Guards()[0]
	second, _ := join(t, o, handler)
	eventually(t, "half have moved", func() bool { return inherited.Load() == 100 })
	if err := leave(); err != nil || first.Connected() {
		t.Error(err, first.Connected())
	}
	eventually(t, "all have moved", func() bool { return inherited.Load() == 200 })
	if first.Owns(old.Key()) || !second.Owns(old.Key()) {
		t.Error("the key has not moved")
	}
	isNewer := func(g *Guard) bool { return g.Key() == old.Key() && g.Token() > old.Token() }
	if _, err := old.Check(); !errors.Is(err, ErrLost) || !slices.ContainsFunc(second.Guards(), isNewer) {
		t.Error(err)
	}
}

func keysAndRoutes(t *testing.T, c Connection) {
	ctx, o := context.Background(), newGroup(t, c, tenants(1_200)...)
	keys, router := must(NewKeys(o.Group, c)), must(NewRouter(o.Group, RouterOptions{Connection: c}))
	if _, err := keys.Replace(ctx, []string{"acme"}, false); err == nil || len(must(keys.List(ctx))) != 1_200 {
		t.Fatal("most keys were removed without force:", err)
	}
	if change := must(keys.Replace(ctx, []string{"acme", "bolt"}, true)); change.RemovedCount != 1_200 {
		t.Error(change.RemovedCount)
	}
	must(keys.Remove(ctx, "bolt"))
	must(keys.AddWeighted(ctx, 3, "acme"))
	short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	if _, err := router.Address(short, "acme"); !errors.Is(err, ErrNoOwner) {
		t.Error(err)
	}
	o.Address = "owner:80"
	join(t, o, idle)
	var tried []string
	err := router.Call(ctx, "acme", func(address string) error {
		if tried = append(tried, address); len(tried) == 1 {
			return fmt.Errorf("421: %w", ErrNotOwner)
		}
		return nil
	})
	if err != nil || !slices.Equal(tried, []string{"owner:80", "owner:80"}) {
		t.Error(tried, err)
	}
	if all := must(keys.List(ctx)); len(all) != 1 || all[0].Weight != 3 || all[0].Address != "owner:80" {
		t.Error(all)
	}
	if _, err := router.Address(ctx, "nobody"); !errors.Is(err, ErrUnknownKey) {
		t.Error(err)
	}
	router.Close()
	if _, err := router.Address(ctx, "acme"); !errors.Is(err, ErrRouterClosed) {
		t.Error(err)
	}
}

func eachStateIsUsedOrDiscardedOnce(t *testing.T, c Connection) {
	o := newGroup(t, c, tenants(20)...)
	configure(t, c, o.Group, map[string]any{"consumer.standby.replicas": 1})
	var prepared, used, discarded atomic.Int64
	warm := Warm[string]{
		Prepare: func(_ context.Context, u *Upcoming) (string, error) { prepared.Add(1); return u.Key(), nil },
		Work: func(ctx context.Context, g *Guard, state string) error {
			if used.Add(1); state != g.Key() {
				t.Errorf("%s got the state of %s", g, state)
			}
			return idle(ctx, g)
		},
		Discard: func(string) { discarded.Add(1) },
	}
	joinWarm := func(ctx context.Context) (*Member, error) { return warm.Join(ctx, o) }
	first, leaveFirst := started(t, joinWarm)
	second, leaveSecond := started(t, joinWarm)
	eventually(t, "each has ten keys and ten standbys", func() bool {
		return len(first.Guards()) == 10 && len(second.Guards()) == 10 &&
			prepared.Load() == used.Load()+discarded.Load()+20
	})
	if err := errors.Join(leaveFirst(), leaveSecond()); err != nil || discarded.Load() < 10 {
		t.Error(err, discarded.Load())
	}
	eventually(t, "no state is left", func() bool { return prepared.Load() == used.Load()+discarded.Load() })
}

func singletonRunsOnce(t *testing.T, c Connection) {
	if err := Singleton(context.Background(), newGroup(t, c, "a", "b"), idle); !errors.Is(err, &Error{Code: "INVALID_FIELD"}) {
		t.Error(err)
	}
	setSession(t, c, "job")
	var running, runs atomic.Int64
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			ctx, leave := context.WithTimeout(context.Background(), time.Minute)
			defer leave()
			err := Singleton(ctx, Options{Connection: c, Group: "job"}, func(ctx context.Context, _ *Guard) error {
				defer running.Add(-1)
				if runs.Add(1); running.Add(1) > 1 {
					t.Error("the job runs twice")
				}
				leave()
				<-ctx.Done()
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	if all.Wait(); runs.Load() < 3 {
		t.Error(runs.Load())
	}
}

func goexitIsAFailure(t *testing.T, c Connection) {
	var calls atomic.Int64
	join(t, newGroup(t, c, "acme"), func(context.Context, *Guard) error {
		calls.Add(1)
		runtime.Goexit()
		return nil
	})
	eventually(t, "a second call", func() bool { return calls.Load() > 1 })
}

func hungHandlerEndsTheMemberWithAnError(t *testing.T, c Connection) {
	o, guards, finish := newGroup(t, c, "acme"), make(chan *Guard), make(chan struct{})
	defer close(finish)
	o.ShutdownTimeout = 100 * time.Millisecond
	_, leave := join(t, o, func(_ context.Context, g *Guard) error {
		guards <- g
		<-finish
		return nil
	})
	guard, err := <-guards, leave()
	if _, lost := guard.Check(); !errors.Is(err, ErrShutdownTimeout) || !errors.Is(lost, ErrLost) {
		t.Error(err, lost)
	}
	if state := must(must(NewKeys(o.Group, c)).List(context.Background()))[0].State; state == "free" {
		t.Error("the key was released while its handler runs")
	}
}

type blockedWriter chan struct{}

func (w blockedWriter) Write(p []byte) (int, error) {
	<-w
	return len(p), nil
}

func blockedLogStopsNothing(t *testing.T, c Connection) {
	o, writer := newGroup(t, c, "acme"), make(blockedWriter)
	defer close(writer)
	o.Logger = slog.New(slog.NewTextHandler(writer, nil))
	member, leave := join(t, o, idle)
	eventually(t, "a grant", func() bool { return member.Owns("acme") })
	if err := leave(); err != nil {
		t.Error(err)
	}
}

func TestInvalidOptionsAreNamed(t *testing.T) {
	for named, change := range map[string]func(*Options){
		"the group":       func(o *Options) { o.Group = "" },
		"Keys or Topics":  func(o *Options) { o.Keys = false },
		"@keys":           func(o *Options) { o.Topics = []string{"@keys"} },
		"Rack":            func(o *Options) { o.Rack = "a\nb" },
		"MaxPartitions":   func(o *Options) { o.MaxPartitions = -1 },
		"ShutdownTimeout": func(o *Options) { o.ShutdownTimeout = 25 },
		"password":        func(o *Options) { o.Servers = []string{"user:secret@localhost"} },
		"localhost:70000": func(o *Options) { o.Servers = []string{"localhost:70000"} },
		"CA file":         func(o *Options) { o.CA = "go.mod" },
		"API token":       func(o *Options) { o.Token = "a\nb" },
		"Cluster":         func(o *Options) { o.Cluster = "production" },
	} {
		o := Options{Group: "g", Keys: true, Connection: Connection{Servers: []string{"127.0.0.1:0"}}}
		change(&o)
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		err := Run(ended, o, idle)
		if !errors.Is(err, ErrInvalidSetting) || !strings.Contains(err.Error(), named) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", named, err)
		}
	}
}

func TestHashesAreThoseOfKafkaProducers(t *testing.T) {
	// From the tests of Kafka's Java client.
	for key, hash := range map[string]int32{"21": -973932308, "foobar": -790332482, "abc": 479470107} {
		if got := int32(murmur2([]byte(key))); got != hash {
			t.Errorf("%s: %d", key, got)
		}
	}
	if got := CRC32.Partition("123456789", 1_000); got != 0xcbf43926%1_000 {
		t.Error(got)
	}
}

func TestALogLineNamesRangesAndStaysShort(t *testing.T) {
	places := []hook.Place{{Topic: "t", Partition: 7}, {Topic: "@keys", Key: "acme"}, {Topic: "t", Partition: 1}, {Topic: "t"}}
	if got := list(places); got != "acme, t:0-1, t:7" {
		t.Error(got)
	}
	for i := range 100 {
		places = append(places, hook.Place{Topic: "u", Partition: 2 * i})
	}
	if got := list(places); !strings.HasSuffix(got, "u:32, ... (104 in all)") {
		t.Error(got)
	}
}
