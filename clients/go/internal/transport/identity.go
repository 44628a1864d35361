package transport

import (
	"fmt"
	"sync"
	"time"

	"baton/internal/clock"
)

const (
	clusterHeader   = "X-Baton-Cluster"
	recheckInterval = 2 * time.Second
	// An address that is silent for longer may be out of use, and later lead to another cluster.
	recheckPeriod = 5 * time.Minute
)

// Identity decides which cluster a client belongs to.
//
// An address can lead to another cluster, for example after it was reused. So a client chooses one
// cluster and names it in every request, and nodes of other clusters refuse these requests. A node
// whose cluster is still forming names no cluster, and is accepted.
//
// If most addresses were silent, the choice may be wrong, so a member asks again. If most then name
// another cluster, it uses only those addresses, and so finds its cluster replaced.
type Identity struct {
	size     int
	isPinned bool
	warn     func(error)

	mu          sync.Mutex
	cluster     string
	needsSurvey bool
	// votes has the servers that have named another cluster since this one last served a request.
	votes map[Server]string
	// foreign has the other cluster that each server has named last.
	foreign map[Server]string
	// sightings has what the servers have named since the last response of this cluster.
	sightings  map[Server]*sighting
	staysUntil time.Duration
	// When to repeat the survey, while fewer than half of the servers have named the cluster.
	recheckAt, recheckUntil time.Duration
	// outvotedBy is the majority that has named another cluster in a survey, if there is one.
	outvotedBy map[Server]bool
}

func newIdentity(s Settings) *Identity {
	distinct := map[Server]bool{}
	for _, server := range s.Servers {
		distinct[server] = true
	}
	return &Identity{
		size:        len(distinct),
		isPinned:    s.Cluster != "",
		warn:        s.Warn,
		cluster:     s.Cluster,
		needsSurvey: s.Cluster == "" && len(distinct) > 1,
		votes:       map[Server]string{},
		foreign:     map[Server]string{},
		sightings:   map[Server]*sighting{},
	}
}

// FollowMajority moves to a cluster that more than half of the servers name, and reports whether it
// has. A member calls it only without a lease.
func (i *Identity) FollowMajority() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.isPinned || clock.Now() < i.staysUntil {
		return false
	}
	counts := map[string]int{}
	for _, cluster := range i.votes {
		if counts[cluster]++; 2*counts[cluster] > i.size {
			i.cluster = cluster
			clear(i.votes)
			clear(i.foreign)
			i.outvotedBy = nil
			i.warn(fmt.Errorf("most addresses lead to cluster %s now, so this process joins it", cluster))
			return true
		}
	}
	return false
}

func (i *Identity) current() (cluster string, needsSurvey bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.cluster, i.needsSurvey
}

// choose takes the cluster that most servers name; in a tie, that of the earliest one.
func (i *Identity) choose(servers []Server, named []string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cluster == "" {
		i.recheckUntil = clock.Now() + recheckPeriod
	}
	if len(named) > 0 && i.needsSurvey {
		i.needsSurvey = false
		counts := map[string]int{}
		for _, cluster := range named {
			counts[cluster]++
		}
		i.cluster = named[0]
		for _, cluster := range named {
			if counts[cluster] > counts[i.cluster] {
				i.cluster = cluster
			}
		}
	}
	for n, cluster := range named {
		if cluster != "" && i.cluster != "" && cluster != i.cluster {
			_ = i.recordForeign(servers[n], cluster)
		}
	}
	if i.cluster != "" {
		i.reviewChoice(servers, named)
	}
}

// reviewChoice compares the chosen cluster with a survey. It needs the lock.
func (i *Identity) reviewChoice(servers []Server, named []string) {
	for _, cluster := range named {
		voters := map[Server]bool{}
		for n, server := range servers {
			if named[n] == cluster {
				voters[server] = true
			}
		}
		if cluster == i.cluster && 2*len(voters) >= i.size {
			i.recheckUntil = 0
		} else if cluster != "" && 2*len(voters) > i.size {
			i.outvotedBy = voters
		}
	}
}

// takeRecheck reports whether the caller must repeat the survey now.
func (i *Identity) takeRecheck() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := clock.Now()
	if i.cluster == "" || now < i.recheckAt || now >= i.recheckUntil {
		return false
	}
	i.recheckAt = now + recheckInterval
	return true
}

// isOutvoted reports whether the server must not get a request.
func (i *Identity) isOutvoted(server Server) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.outvotedBy != nil && !i.outvotedBy[server]
}

// check fails for a response of another cluster, which has executed nothing.
func (i *Identity) check(server Server, named string, isSuccess bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if named != "" || isSuccess {
		i.needsSurvey = false
	}
	if i.cluster == "" {
		i.cluster = named
	}
	if named != "" && named != i.cluster {
		i.recordSighting(server, named)
		return i.recordForeign(server, named)
	}
	clear(i.sightings)
	if named == "" {
		return nil
	}
	if i.outvotedBy[server] {
		i.outvotedBy = nil
	}
	delete(i.foreign, server)
	delete(i.votes, server)
	if isSuccess {
		clear(i.votes)
	}
	return nil
}

func (i *Identity) recordForeign(server Server, named string) error {
	err := fmt.Errorf("%s leads to cluster %s, not to cluster %s, so it is not used", server, named, i.cluster)
	if i.foreign[server] != named {
		i.warn(err)
	}
	i.votes[server], i.foreign[server] = named, named
	return err
}
