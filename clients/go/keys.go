package baton

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"
	"unicode/utf8"

	"baton/internal/transport"
)

const (
	keysTimeout = 30 * time.Second
	// One attempt gets keysAttempt, and keysAttemptPerName more for each name.
	keysAttempt        = 5 * time.Second
	keysAttemptPerName = 250 * time.Microsecond
)

// Keys changes and lists the keys of a group, in a program that need not be a member. Each change
// is atomic, and is retried for 30 s or until its context is done. Keys is safe for concurrent use.
//
// Once a call has returned, none of its attempts can undo a later change, unless its context was
// cancelled. For that, it can exceed its deadline by one round trip.
type Keys struct {
	client    *transport.Client
	groupPath string
	restore   bool
}

// A KeySpec is a key with its details. An existing key keeps those that have their zero value.
type KeySpec struct {
	Key string `json:"key"`
	// Value is configuration for the key's owner: at most 1 KiB. A new value restarts the key,
	// and an empty one removes the value.
	Value *string `json:"value,omitempty"`
	// Pool restricts the key to the members that serve it. A new key is in the pool "default".
	Pool   string `json:"pool,omitempty"`
	Weight int    `json:"weight,omitempty"`
}

// A KeysChange says what a change did. Each list has the first 1,000 names.
type KeysChange struct {
	// Count is the number of keys afterwards.
	Count        int      `json:"count"`
	Added        []string `json:"added"`
	AddedCount   int      `json:"added_count"`
	Removed      []string `json:"removed"`
	RemovedCount int      `json:"removed_count"`
	// Reweighted are existing keys whose weight has changed.
	Reweighted      []string `json:"reweighted"`
	ReweightedCount int      `json:"reweighted_count"`
	// Changed are existing keys whose value has changed.
	Changed      []string `json:"changed"`
	ChangedCount int      `json:"changed_count"`
	// Moved are existing keys whose pool has changed.
	Moved      []string `json:"moved"`
	MovedCount int      `json:"moved_count"`
	// Restored are added keys that got back what they had when they were removed.
	Restored      []string `json:"-"`
	RestoredCount int      `json:"-"`
}

// A KeyInfo is a key with its owner.
type KeyInfo struct {
	Key    string `json:"key"`
	Weight int    `json:"weight"`
	// State is "assigned", "pending_revocation", "held" or "free".
	State    string `json:"state"`
	MemberID string `json:"member_id"`
	Address  string `json:"address"`
	Token    int64  `json:"token"`
	// Offset is nil if none is committed.
	Offset *int64 `json:"offset"`
	Value  string `json:"value"`
	// ValueMasked is set if a credential in Value is masked, because the caller may not join the group.
	ValueMasked bool `json:"value_masked"`
	// Pool is empty for the default pool.
	Pool string `json:"pool"`
}

// NewKeys checks the settings and does not connect yet.
func NewKeys(group string, connection Connection) (*Keys, error) {
	client, _, err := connection.client(group)
	if err != nil {
		return nil, err
	}
	return &Keys{client, transport.GroupPath(group), true}, nil
}

// WithRestore returns a Keys that shares k's connections. By default, a key that is added within a
// day of its removal gets its offset, value, pool, weight and suspension back. With false, it
// starts fresh once its last owner has released it.
func (k *Keys) WithRestore(restore bool) *Keys {
	changed := *k
	changed.restore = restore
	return &changed
}

func (k *Keys) query(force bool) string {
	query := "?restore=" + strconv.FormatBool(k.restore)
	if force {
		query += "&force=true"
	}
	return query
}

// Add adds keys, and creates the group if necessary. It restores removed keys: see [Keys.WithRestore].
func (k *Keys) Add(ctx context.Context, names ...string) (KeysChange, error) {
	return k.add(ctx, nil, names)
}

// AddWeighted is like [Keys.Add], and sets the weight of both new and existing keys.
func (k *Keys) AddWeighted(ctx context.Context, weight int, names ...string) (KeysChange, error) {
	return k.add(ctx, &weight, names)
}

func (k *Keys) add(ctx context.Context, weight *int, names []string) (KeysChange, error) {
	type key struct {
		Key    string `json:"key"`
		Weight *int   `json:"weight,omitempty"`
	}
	keys := make([]key, len(names))
	for i, name := range names {
		keys[i] = key{name, weight}
	}
	return k.change(ctx, http.MethodPatch, k.query(false), map[string]any{"add": keys}, names)
}

// Remove removes keys, which can be restored for a day. Unknown names are ignored.
func (k *Keys) Remove(ctx context.Context, names ...string) (KeysChange, error) {
	return k.change(ctx, http.MethodPatch, "", map[string]any{"remove": append([]string{}, names...)}, names)
}

// Replace replaces all keys. Removing more than half of them needs force. It restores removed keys,
// as [Keys.Add] does.
func (k *Keys) Replace(ctx context.Context, names []string, force bool) (KeysChange, error) {
	return k.change(ctx, http.MethodPut, k.query(force), map[string]any{"keys": append([]string{}, names...)}, names)
}

// AddSpecs is like [Keys.Add], and sets values, pools and weights. Moving a working key to a pool
// without members needs force. So does restoring a key with another value, if it has an offset or an
// owner.
func (k *Keys) AddSpecs(ctx context.Context, keys []KeySpec, force bool) (KeysChange, error) {
	return k.changeSpecs(ctx, http.MethodPatch, "add", keys, force)
}

// ReplaceSpecs is like [Keys.Replace], for keys as in [Keys.AddSpecs]. Changing the values of more
// than half of the keys needs force too.
func (k *Keys) ReplaceSpecs(ctx context.Context, keys []KeySpec, force bool) (KeysChange, error) {
	return k.changeSpecs(ctx, http.MethodPut, "keys", keys, force)
}

func (k *Keys) changeSpecs(ctx context.Context, method, field string, keys []KeySpec, force bool) (KeysChange, error) {
	names := make([]string, len(keys))
	for i, key := range keys {
		// JSON would replace the invalid bytes.
		if key.Value != nil && !utf8.ValidString(*key.Value) {
			return KeysChange{}, ErrInvalidSetting.with("the value of %.80q is not UTF-8", key.Key)
		}
		names[i] = key.Key
	}
	return k.change(ctx, method, k.query(force), map[string]any{field: append([]KeySpec{}, keys...)}, names)
}

// List returns all keys, ordered by name. A group that does not exist has none.
func (k *Keys) List(ctx context.Context) ([]KeyInfo, error) {
	var all []KeyInfo
	for query := ""; ; {
		var page struct {
			Items []KeyInfo
			Next  string
		}
		err := k.read(ctx, query, &page)
		if errors.Is(err, &Error{Code: "UNKNOWN_GROUP"}) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		if all = append(all, page.Items...); page.Next == "" {
			return all, nil
		}
		query = "?page=" + url.QueryEscape(page.Next)
	}
}

func (k *Keys) change(ctx context.Context, method, query string, body any, names []string) (KeysChange, error) {
	for _, name := range names {
		if err := checkName("a key", name); err != nil {
			return KeysChange{}, err
		}
	}
	attempt := keysAttempt + time.Duration(len(names))*keysAttemptPerName
	ctx, cancel := context.WithTimeout(ctx, max(keysTimeout, 2*attempt))
	defer cancel()
	k.client.FollowMajority()
	r := transport.Request{Method: method, Path: k.groupPath + "/keys" + query, Body: body, Timeout: attempt}
	var response struct {
		KeysChange
		Restored struct {
			Count int
			Keys  []struct{ Key string }
		}
	}
	err := errorOf(k.client.Change(ctx, k.groupPath+"/tickets", r, &response))
	change := response.KeysChange
	change.RestoredCount = response.Restored.Count
	for _, restored := range response.Restored.Keys {
		change.Restored = append(change.Restored, restored.Key)
	}
	return change, err
}

func (k *Keys) read(ctx context.Context, query string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	k.client.FollowMajority()
	r := transport.Request{Method: http.MethodGet, Path: k.groupPath + "/keys" + query, Timeout: keysAttempt}
	return errorOf(k.client.Persist(ctx, r, result))
}
