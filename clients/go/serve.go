package baton

import (
	"errors"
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
// If request returns a router's timeout, the result matches [ErrNoOwner] but never [ErrNotOwner].
// The request has run, so its caller must not be told to retry.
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
	return hideRefusal(request(guard, state))
}

// hideRefusal keeps a router's timeout from matching the refusal of its last attempt.
func hideRefusal(err error) error {
	if !errors.Is(err, ErrNoOwner) || !errors.Is(err, ErrNotOwner) {
		return err
	}
	if own, ok := err.(*Error); ok && own.Code == ErrNoOwner.Code {
		return &Error{Code: own.Code, Message: own.Message, Err: withoutRefusal{own.Err}}
	}
	return withoutRefusal{err}
}

// withoutRefusal matches whatever its error does, except ErrNotOwner. It has no Unwrap, because
// errors.Is would follow that.
type withoutRefusal struct{ err error }

func (w withoutRefusal) Error() string { return w.err.Error() }

func (w withoutRefusal) Is(target error) bool {
	return !ErrNotOwner.Is(target) && errors.Is(w.err, target)
}

func (w withoutRefusal) As(target any) bool { return errors.As(w.err, target) }
