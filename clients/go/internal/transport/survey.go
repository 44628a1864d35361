package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	// surveyTimeout is how long each server has to name its cluster.
	surveyTimeout = 3 * time.Second
	// patientSurveyTimeout follows a survey that has only timed out. An overloaded node lets a new
	// connection wait this long, and reconnecting would add to its load.
	patientSurveyTimeout = 12 * time.Second
	// gracePeriod is how long pending servers get to dissent, or to complete a refusal's message.
	gracePeriod = 500 * time.Millisecond
)

// A finding is what a survey knows about one server. The zero value is a pending answer.
type finding struct {
	isDone bool
	// cluster is empty if the response names none.
	cluster string
	err     error
}

func (f finding) isPending() bool { return !f.isDone }

// isUnusable reports whether the server has failed other than by timing out, or names no cluster.
func (f finding) isUnusable() bool {
	return f.cluster == "" && !errors.Is(f.err, context.DeadlineExceeded)
}

func (f finding) String() string {
	var network *net.OpError
	switch {
	case f.isPending() || errors.Is(f.err, context.DeadlineExceeded):
		return "does not respond (timed out)"
	case errors.As(f.err, &network):
		// The whole error has the local port, so the log would repeat it.
		return fmt.Sprintf("does not respond (%v)", network.Err)
	case f.err != nil:
		return fmt.Sprintf("does not respond (%v)", f.err)
	case f.cluster == "":
		return "names no cluster"
	}
	return "names cluster " + f.cluster
}

type verdict string

const (
	// choose: take the cluster now.
	choose verdict = "choose"
	// grace: take the cluster after the grace period, unless the verdict changes.
	grace verdict = "grace"
	// ask: wait for pending answers.
	ask verdict = "ask"
	// refuse: the survey has failed.
	refuse verdict = "refuse"
)

// judge lets a client choose a cluster if at least half of the servers name it, and none names
// another. The verdicts are pinned in clients/vectors/cluster-choice.jsonl.
func judge(findings []finding) (v verdict, cluster string) {
	votes := 0
	for _, f := range findings {
		if f.cluster == "" {
			continue
		}
		if cluster != "" && f.cluster != cluster {
			return refuse, ""
		}
		cluster = f.cluster
		votes++
	}
	hasHalf, waits := 2*votes >= len(findings), slices.ContainsFunc(findings, finding.isPending)
	switch {
	case hasHalf && waits:
		return grace, cluster
	case hasHalf:
		return choose, cluster
	case waits:
		return ask, ""
	}
	return refuse, ""
}

// chooseCluster surveys the servers, unless the cluster is known. No request may follow an error.
func (c *Client) chooseCluster(ctx context.Context) error {
	if !c.NeedsSurvey() {
		return nil
	}
	findings, cutShort := c.survey(ctx)
	agreeing := c.agreeing(findings)
	if _, cluster := judge(findings); cluster != "" && cutShort == nil {
		c.turns.begin(slices.Index(c.settings.Servers, agreeing[0]))
		c.adopt(cluster)
		return nil
	}
	c.isSurveyPatient.Store(!slices.ContainsFunc(findings, finding.isUnusable))
	var lines []string
	for n, server := range c.servers {
		lines = append(lines, fmt.Sprint(server, " ", findings[n]))
		if !slices.Contains(agreeing, server) {
			c.endpoints[server].disconnect(true)
		}
	}
	return noCluster{strings.Join(lines, "; "), cutShort}
}

// agreeing returns the servers that have named a cluster, or none if they disagree. Their
// connections are worth keeping: an overloaded node lets new ones wait.
func (c *Client) agreeing(findings []finding) (servers []Server) {
	cluster := ""
	for n, f := range findings {
		if f.cluster == "" {
			continue
		}
		if cluster != "" && f.cluster != cluster {
			return nil
		}
		cluster, servers = f.cluster, append(servers, c.servers[n])
	}
	return servers
}

// survey asks all servers for their cluster at the same time. It has an error if ctx ends first.
func (c *Client) survey(ctx context.Context) ([]finding, error) {
	timeout := surveyTimeout
	if c.isSurveyPatient.Load() {
		timeout = patientSurveyTimeout
	}
	probes, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	type arrival struct {
		index   int
		finding finding
	}
	arrivals := make(chan arrival, len(c.servers))
	for n, server := range c.servers {
		go func() { arrivals <- arrival{n, c.askForCluster(probes, server)} }()
	}
	findings, last := make([]finding, len(c.servers)), ask
	var graceEnds <-chan time.Time
	for slices.ContainsFunc(findings, finding.isPending) {
		select {
		case a := <-arrivals:
			findings[a.index] = a.finding
			if v, _ := judge(findings); v != last {
				last, graceEnds = v, time.After(gracePeriod)
			}
		case <-graceEnds:
			// An answer that has arrived counts, however late this goroutine gets to run.
			for len(arrivals) > 0 {
				a := <-arrivals
				findings[a.index] = a.finding
			}
			return findings, nil
		case <-ctx.Done():
			return findings, ctx.Err()
		}
	}
	return findings, nil
}

func (c *Client) askForCluster(ctx context.Context, server Server) finding {
	// A member's join reuses the connection.
	probe := Request{Method: http.MethodGet, Path: "/healthz", IsHeartbeat: true}
	response, _, err := c.exchange(ctx, server, probe, http.Header{}, nil)
	if err != nil {
		return finding{isDone: true, err: err}
	}
	return finding{isDone: true, cluster: response.Header.Get(clusterHeader)}
}

// noCluster is the error of a failed survey. It has a cause if the caller's context has ended.
type noCluster struct {
	findings string
	cause    error
}

func (e noCluster) Error() string {
	return "cannot choose a cluster: " + e.findings + ". At least half of the addresses must name " +
		"one cluster, and none another: correct the addresses, or set BATON_CLUSTER"
}

func (e noCluster) Unwrap() error { return e.cause }
