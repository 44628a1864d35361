package baton

import (
	"reflect"

	"baton/internal/hook"
)

// Serve runs one request for a key. It calls request with the key's guard and the state that the
// handler passed to [Guard.Publish], and returns its error. Requests run concurrently, so the state
// must be safe for concurrent use.
//
// Serve returns [ErrNotOwner] immediately if this process does not own the key, no state is
// published, or the key's release has begun. An HTTP service should then respond with 421. It
// returns [ErrInvalidSetting] if the state is not a T.
//
// A release waits for running requests before it cancels the handler's context, and a failed
// handler's retry waits for them too. A loss does not wait, so call [Guard.Check] or use a fence for
// every side effect. An error or a panic in request does not fail the handler.
func Serve[T any](member *Member, key string, request func(guard *Guard, state T) error) error {
	return servePlace(member, hook.Place{Key: key}, request)
}

// ServeOf is like [Serve], for a partition of a topic.
func ServeOf[T any](member *Member, topic string, partition int, request func(guard *Guard, state T) error) error {
	return servePlace(member, hook.Place{Topic: topic, Partition: partition}, request)
}

func servePlace[T any](member *Member, id hook.Place, request func(*Guard, T) error) error {
	guard := member.guard(id)
	if guard == nil {
		return ErrNotOwner
	}
	published, isAdmitted := guard.admission.enter(func() bool { return guard.validity() > 0 })
	if !isAdmitted {
		return ErrNotOwner
	}
	defer guard.admission.leave()
	state, hasType := published.(T)
	// A type assertion rejects nil even if T is an interface.
	isNilInterface := published == nil && any(state) == nil
	if !hasType && !isNilInterface {
		return ErrInvalidSetting.with("the published state of %s has type %T, not %s", guard, published, reflect.TypeFor[T]())
	}
	return request(guard, state)
}
