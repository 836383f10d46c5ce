package api

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const ursulaAddress = "ursula@jansen.example"

func copyTo(to ...mail.Address) wire.PutForward { return wire.PutForward{To: to, Keep: true} }

func TestEveryoneResponsibleSeesAllForwardsOfAMailbox(t *testing.T) {
	fx := newSchoolFixture(t, "")
	ctx := fx.ctx()
	user := fx.sessionOf("account/ursula")
	owner := fx.sessionOf("account/jansen")
	noError(t, user.PutForward(ctx, ursulaAddress, copyTo("thief@else.example")))
	noError(t, fx.admin.PutForward(ctx, "head+x@jansen.example", copyTo("home@else.example", "okapi@jansen.example")))
	m, err := owner.UserMailbox(ctx, "jansen", ursulaAddress)
	noError(t, err)
	for view, forwards := range map[string][]wire.Forward{
		"mailbox": m.Forwards,
		"user":    collect(t, user.Forwards(ctx, "ursula", client.Page{})),
		"account": collect(t, owner.Forwards(ctx, "jansen", client.Page{})),
	} {
		if len(forwards) != 2 || forwards[0].Kind == forwards[1].Kind {
			t.Errorf("the %s has the forwards %+v", view, forwards)
		}
	}
	wantText := func(got, want string) {
		t.Helper()
		if !strings.Contains(got, want) {
			t.Errorf("no %q in %s", want, got)
		}
	}
	_, explanation := fx.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?dns=false&address="+ursulaAddress, "")
	wantText(explanation, "thief@else.example")
	password, err := owner.SetUserMailboxPassword(ctx, "jansen", ursulaAddress, wire.SetPassword{})
	noError(t, err)
	wantText(password.Warning, "set by account/ursula) is in effect")
	disabled, err := owner.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{Disabled: new("has left")})
	noError(t, err)
	wantText(strings.Join(disabled.Warnings, "\n"), "set by account/ursula) is stopped")
	wantText(strings.Join(disabled.Warnings, "\n"), "is stopped for home@else.example")

	removed, err := owner.RemoveUserMailbox(ctx, "jansen", ursulaAddress, false)
	noError(t, err)
	wantText(strings.Join(removed.Warnings, "\n"), "is stopped for home@else.example")
	if all := collect(t, fx.admin.AllForwards(ctx)); len(all) != 1 || !slices.Equal(all[0].Orphaned, []mail.Address{"home@else.example"}) {
		t.Errorf("the list lacks the stopped copies of a removed mailbox: %+v", all)
	}
	export := strings.NewReader("from,to,keep\nhead+x@jansen.example,okapi@jansen.example,yes\n")
	fx.must(fx.admin.ImportForwards(ctx, export, "export", false, nil))
	wantText(collect(t, owner.Forwards(ctx, "jansen", client.Page{}))[0].Describe(), "is stopped for home@else.example")
}

func TestPartnersNeitherSeeUsersForwardsNorStopTheProviders(t *testing.T) {
	fx := newSchoolFixture(t, "")
	ctx := fx.ctx()
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(ctx, "jansen", "acme"))
	partner := fx.logIn("acme", longPassword).For("jansen")
	noError(t, fx.sessionOf("account/ursula").PutForward(ctx, ursulaAddress, copyTo("private@else.example")))
	disabled, err := partner.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{Disabled: new("away")})
	noError(t, err)
	audit, err := partner.AccountAudit(ctx, "jansen", 0, 100)
	noError(t, err)
	seen, _ := json.Marshal([]any{disabled, audit, collect(t, partner.Forwards(ctx, "jansen", client.Page{}))})
	if strings.Contains(string(seen), "private@") {
		t.Errorf("the partner sees %s", seen)
	}
	enabled, err := partner.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{Disabled: new("")})
	if err != nil || !strings.Contains(strings.Join(enabled.Warnings, "\n"), "partners cannot see, is in effect") {
		t.Errorf("enabling the mailbox returned %q, %v", enabled.Warnings, err)
	}
	noError(t, fx.admin.PutForward(ctx, "info@jansen.example", copyTo("archive@else.example")))
	_, err = partner.SetUserMailbox(ctx, "jansen", ursulaAddress, wire.UserMailboxPatch{AddAliases: []mail.Address{"info@jansen.example"}})
	wantKind(t, err, mail.Denied, "forwards copies")
}

func TestOwnersChangeOnlyGroupsAndNeedARecentLogin(t *testing.T) {
	fx := newSchoolFixture(t, "")
	ctx := fx.ctx()
	user := fx.sessionOf("account/ursula")
	owner := fx.sessionOf("account/jansen")
	group := wire.PutForward{To: []mail.Address{"okapi@jansen.example"}}
	noError(t, fx.admin.PutForward(ctx, ursulaAddress, group))
	for _, kind := range []string{wire.ForwardProvider, wire.ForwardUser} {
		wantKind(t, owner.PutForward(ctx, ursulaAddress, wire.PutForward{To: group.To, Kind: kind}), mail.Denied, "cannot change")
	}
	wantKind(t, user.RemoveForwardOfKind(ctx, ursulaAddress, wire.ForwardProvider), mail.Denied, "cannot change")
	wantKind(t, owner.RemoveForward(ctx, ursulaAddress), mail.Denied, "only the provider")

	fx.must(owner.SetUserMailbox(ctx, "jansen", "okapi", wire.UserMailboxPatch{Disabled: new("away")}))
	if warning, err := owner.Forward(ctx, "all@jansen.example", group); err != nil || !strings.Contains(warning, "no mail: okapi@") {
		t.Errorf("a group with a disabled member: %q, %v", warning, err)
	}
	noError(t, owner.PutForward(ctx, "staff+board@jansen.example", group))
	noError(t, fx.admin.PutForward(ctx, "staff+board@jansen.example", group)) // it stays a group
	wantKind(t, fx.admin.RemoveForwardOfKind(ctx, "staff+board@jansen.example", wire.ForwardProvider), mail.NotFound, "is a group")
	_, err := owner.SetUserMailbox(ctx, "jansen", "okapi", wire.UserMailboxPatch{AddAliases: []mail.Address{"staff@jansen.example"}})
	wantKind(t, err, mail.Exists, "is a group")
	fx.clockOffset += 45 * time.Minute
	wantKind(t, owner.PutForward(ctx, "all@jansen.example", group), mail.Denied, wire.LogInAgain)
	wantKind(t, owner.RemoveForward(ctx, "all@jansen.example"), mail.Denied, wire.LogInAgain)
}

func TestAUsersAddressRequestsALinkToTheirContactAddress(t *testing.T) {
	fx := newSchoolFixture(t, "")
	for contact, sent := range map[mail.Address]bool{"me@else.example": true, "okapi@jansen.example": false, ursulaAddress: true} {
		fx.must(fx.admin.SetUserMailbox(fx.ctx(), "jansen", ursulaAddress, wire.UserMailboxPatch{Contact: &contact}))
		fx.clockOffset += time.Hour
		fx.links = nil
		noError(t, fx.server.resources.sessions.SendLoginLink(fx.ctx(), &wire.Link{To: ursulaAddress}, netip.Addr{}))
		to, link, _ := strings.Cut(fx.links[0], " ")
		if to != string(contact) || (link != "") != sent {
			t.Errorf("with the contact address %s, the notices are %q", contact, fx.links)
		}
		if contact == ursulaAddress && len(fx.links) != 1 {
			t.Errorf("one mailbox gets the notices %q", fx.links)
		}
	}
}
