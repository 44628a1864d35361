package baton

import (
	"errors"
	"regexp"
	"strings"

	"baton/internal/transport"
)

// explainNoOwner describes a key without a route. failure is from the last attempt to read routes.
func (r *Router) explainNoOwner(key string, found route, failure *transport.Failure, cause error) error {
	group := quoteForShell(r.group)
	cause = errors.Join(cause, errorOf(failure))
	switch {
	case found.Suspended:
		return ErrNoOwner.with("%q is suspended; run `baton keys resume %s %s`: %w", key, group, quoteForShell(key), cause)
	case failure != nil && failure.Code != "UNKNOWN_GROUP":
		return ErrNoOwner.with("%q has no owner that the router knows of, and it cannot read the routes: %w", key, cause)
	}
	return ErrNoOwner.with("%q has no owner; run `baton group why %s`: %w", key, group, cause)
}

// explainAttempt describes the last attempt of a call that has timed out.
func (r *Router) explainAttempt(key string, owner route, cause error) error {
	// The route may have changed since the attempt.
	r.mu.Lock()
	current, failure := r.route(key), r.failure
	r.mu.Unlock()
	switch {
	case current.Suspended || (current.MemberID == "" && failure == nil):
		return r.explainNoOwner(key, current, failure, cause)
	case current.MemberID != "" && current.MemberID != owner.MemberID:
		return ErrNoOwner.with("%q has moved to member %s since the last attempt: %w", key, current.MemberID, cause)
	case errors.Is(cause, ErrNotOwner):
		return ErrNoOwner.with("member %s at %s owns %q but refuses requests for it. Its handler may be "+
			"loading or failing, or its lease has expired; run `baton group why %s`: %w",
			owner.MemberID, owner.Address, key, quoteForShell(r.group), cause)
	}
	return ErrNoOwner.with("member %s at %s owns %q but cannot be reached: %w", owner.MemberID, owner.Address, key, cause)
}

var shellWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

func quoteForShell(word string) string {
	if shellWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
