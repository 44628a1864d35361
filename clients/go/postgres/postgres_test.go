package postgres

import (
	"context"
	"errors"
	"strings"
	"testing"

	"baton/batontest"
	"baton/internal/hook"
)

type warnings struct {
	hook.Owner
	text string
}

func (w *warnings) Warn(message string, _ ...any) { w.text += message }

func TestAWriteWithACancelledContextIsLogged(t *testing.T) {
	logged, ownerOf := &warnings{}, hook.OwnerOf
	hook.OwnerOf = func(any) hook.Owner { return logged }
	t.Cleanup(func() { hook.OwnerOf = ownerOf })
	grant := batontest.NewGrant(batontest.Options{Key: "acme"})
	grant.AskBack()
	err := Fenced(grant.Context(), nil, grant.Guard, nil)
	if !errors.Is(err, context.Canceled) || !strings.Contains(logged.text, "WithoutCancel") {
		t.Fatalf("error %v, log %q", err, logged.text)
	}
}
