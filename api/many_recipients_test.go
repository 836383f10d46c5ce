package api

import (
	"fmt"
	"slices"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

func TestRecipientChangeMayExceedOneCommand(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	locals := make([]string, 2*learned.MaxChanges+1)
	for i := range locals {
		locals[i] = fmt.Sprint("user", i)
	}
	change := func(p wire.RecipientsPatch) (wire.RecipientsChanged, error) {
		return fx.admin.ChangeRecipients(fx.ctx(), "jansen.example", p)
	}
	if _, err := change(wire.RecipientsPatch{Add: append(slices.Clone(locals), "x@other.example")}); mail.KindOf(err) != mail.Invalid {
		t.Errorf("with a wrong last address: %v", err)
	}
	if got, err := change(wire.RecipientsPatch{Add: locals, Remove: locals[:1]}); err != nil || got.Added != len(locals) || got.Listed != len(locals)-1 {
		t.Errorf("add: %+v, %v", got, err)
	}
	if got, err := change(wire.RecipientsPatch{Remove: locals, Reset: locals}); err != nil || got.Removed != len(locals)-1 || got.Listed != 0 {
		t.Errorf("remove: %+v, %v", got, err)
	}
}
