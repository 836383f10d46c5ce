package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestAReusedAddressListsOnlyTheForwardsThatTheCallerMaySee(t *testing.T) {
	fx := newSchoolFixture(t, "")
	ctx := fx.ctx()
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(ctx, "jansen", "acme"))
	fx.must(fx.admin.AddAccount(ctx, wire.Account{Login: "stranger"}))
	fx.must(fx.admin.AddDomain(ctx, wire.Domain{Name: "stranger.example", Login: "stranger"}))
	const group, foreign = "board@jansen.example", "info@stranger.example"
	head := []mail.Address{"head@jansen.example"}
	owner := fx.sessionOf("account/jansen")
	noError(t, owner.PutForward(ctx, group, wire.PutForward{To: head}))
	noError(t, fx.admin.PutForward(ctx, foreign, wire.PutForward{To: head}))
	noError(t, fx.admin.PutForward(ctx, "okapi@jansen.example", wire.PutForward{To: head, Kind: wire.ForwardUser}))
	for rank, caller := range []*client.Client{owner, fx.admin} {
		fx.must(owner.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{AddAliases: head}))
		result, err := caller.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{RemoveAliases: head})
		noError(t, err)
		for i, from := range []string{"okapi@jansen.example", foreign} {
			if isListed := strings.Contains(strings.Join(result.Warnings, "\n"), "the forward of "+from); isListed != (i <= rank) {
				t.Errorf("removal by caller %d, forward %s: the warnings are %q", rank, from, result.Warnings)
			}
		}
	}
	fx.clockOffset += time.Second

	for rank, caller := range []*client.Client{fx.logIn("acme", longPassword).For("jansen"), owner, fx.admin} {
		fx.must(owner.SetUserMailbox(ctx, "jansen", "okapi", wire.UserMailboxPatch{Aliases: &[]mail.Address{}}))
		result, err := caller.SetUserMailbox(ctx, "jansen", "okapi", wire.UserMailboxPatch{AddAliases: head})
		noError(t, err)
		for i, from := range []string{group, "okapi@jansen.example", foreign} {
			if isListed := strings.Contains(strings.Join(result.Warnings, "\n"), from+" skips"); isListed != (i <= rank) {
				t.Errorf("caller %d, forward %s: the warnings are %q", rank, from, result.Warnings)
			}
		}
	}
	noError(t, owner.RemoveForwardOfKind(ctx, "okapi@jansen.example", wire.ForwardUser))
	wantRemoved := func(want bool) {
		t.Helper()
		m, err := owner.UserMailbox(ctx, "jansen", "okapi")
		if err != nil || len(m.Groups) != 1 || m.Groups[0].Skipped != want {
			t.Errorf("the mailbox has the groups %+v (%v)", m.Groups, err)
		}
	}
	edit := strings.NewReader("from,to\n" + group + ",head@jansen.example " + ursulaAddress + "\n")
	fx.must(fx.admin.ImportForwards(ctx, edit, "edit", false, nil))
	wantRemoved(true)
	_, err := owner.ResumeForward(ctx, group, wire.ResumeForward{To: []mail.Address{foreign}})
	wantKind(t, err, mail.Invalid, "not a destination")
	fx.must(owner.ResumeForward(ctx, group, wire.ResumeForward{To: head}))
	wantRemoved(false)
}
