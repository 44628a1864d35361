package baton

import (
	"fmt"

	"baton/internal/transport"
)

// An Error has an error code from the server or from this library. [errors.Is] compares codes.
type Error struct {
	Code    string
	Message string
	// Err is the cause, if there is one.
	Err error
}

// The errors of this library, for [errors.Is].
var (
	// ErrLost: this process may no longer use the partition.
	ErrLost = &Error{Code: "LOST", Message: "this process no longer owns the partition"}
	// ErrRevoked is the cause with which a handler's context is cancelled when its partition must be
	// released. The guard stays valid until the handler returns.
	ErrRevoked = &Error{Code: "REVOKED", Message: "the partition must be released"}
	// ErrInvalidSetting: an option or an argument is invalid.
	ErrInvalidSetting = &Error{Code: "INVALID_SETTING", Message: "a setting is invalid"}
	// ErrNoAnswer: no node responded in time. The request may have been carried out, unless the
	// message says that no cluster could be chosen.
	ErrNoAnswer = &Error{Code: "NO_ANSWER", Message: "no node responded"}
	// ErrMemberEnded: the member has left its group.
	ErrMemberEnded = &Error{Code: "MEMBER_ENDED", Message: "the member has ended"}
	// ErrShutdownTimeout: handlers or requests were still running after [Options.ShutdownTimeout].
	ErrShutdownTimeout = &Error{Code: "SHUTDOWN_TIMEOUT", Message: "handlers did not return in time"}
	// ErrNotOwner: [Serve] has refused a request. Return it from the function passed to
	// [Router.Call] to have the request retried.
	ErrNotOwner = &Error{Code: "NOT_OWNER", Message: "the process does not own the key"}
	// ErrNoOwner: a [Router] has timed out. The message says whether the key is suspended or
	// unowned, or whether its owner refuses requests or cannot be reached.
	ErrNoOwner = &Error{Code: "NO_OWNER", Message: "the key has no owner"}
	// ErrNoAddress: the owner of the key has joined without [Options.Address].
	ErrNoAddress = &Error{Code: "NO_ADDRESS", Message: "the owner has no address"}
	// ErrUnknownKey: the group does not have the key.
	ErrUnknownKey = &Error{Code: "UNKNOWN_KEY", Message: "the group does not have the key"}
	// ErrRouterClosed: [Router.Close] was called.
	ErrRouterClosed = &Error{Code: "ROUTER_CLOSED", Message: "the router is closed"}
)

func (e *Error) Error() string { return "baton: " + e.Code + ": " + e.Message }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether target is an [*Error] with the same code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Code == e.Code
}

// with returns an error of the same code. The format can wrap causes with %w.
func (e *Error) with(format string, arguments ...any) error {
	err := fmt.Errorf(format, arguments...)
	return &Error{Code: e.Code, Message: err.Error(), Err: err}
}

func errorOf(f *transport.Failure) error {
	if f == nil {
		return nil
	}
	return &Error{Code: f.Code, Message: f.Message(), Err: f.Cause}
}
