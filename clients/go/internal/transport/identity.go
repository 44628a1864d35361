package transport

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"baton/internal/clock"
)

const clusterHeader = "X-Baton-Cluster"

// Identity decides which cluster a client belongs to.
//
// An address can lead to another cluster, for example after it was reused. So a client chooses one
// cluster in a survey and names it in every request, and nodes of other clusters refuse these
// requests. A node whose cluster is still forming names no cluster, and is accepted.
type Identity struct {
	// servers has each server once.
	servers  []Server
	isPinned bool
	warn     func(error)

	mu      sync.Mutex
	cluster string
	// votes has the servers that have named another cluster since this one last served a request.
	votes map[Server]string
	// foreign has the other cluster that each server has named last.
	foreign map[Server]string
	// sightings has what the servers have named since the last response of this cluster.
	sightings  map[Server]*sighting
	staysUntil time.Duration
}

func newIdentity(s Settings) *Identity {
	var distinct []Server
	for _, server := range s.Servers {
		if !slices.Contains(distinct, server) {
			distinct = append(distinct, server)
		}
	}
	return &Identity{
		servers:   distinct,
		isPinned:  s.Cluster != "",
		warn:      s.Warn,
		cluster:   s.Cluster,
		votes:     map[Server]string{},
		foreign:   map[Server]string{},
		sightings: map[Server]*sighting{},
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
		if counts[cluster]++; 2*counts[cluster] > len(i.servers) {
			i.cluster = cluster
			clear(i.votes)
			clear(i.foreign)
			i.warn(fmt.Errorf("most addresses lead to cluster %s now, so this process joins it", cluster))
			return true
		}
	}
	return false
}

func (i *Identity) current() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.cluster
}

// NeedsSurvey reports whether the client has yet to choose a cluster. It has sent no request then.
func (i *Identity) NeedsSurvey() bool { return len(i.servers) > 1 && i.current() == "" }

// adopt takes the result of a survey, unless another one has ended first.
func (i *Identity) adopt(cluster string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cluster == "" {
		i.cluster = cluster
	}
}

// check fails for a response of another cluster, which has executed nothing.
func (i *Identity) check(server Server, named string, isSuccess bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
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
