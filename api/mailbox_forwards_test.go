package api

import (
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

	fx.must(owner.RemoveUserMailbox(ctx, "jansen", ursulaAddress, false))
	if slices.ContainsFunc(collect(t, fx.admin.AllForwards(ctx)), func(f wire.Forward) bool { return f.Kind == wire.ForwardUser }) {
		t.Error("the export has the forward of a removed mailbox")
	}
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
	fx.clockOffset += 45 * time.Minute
	wantKind(t, owner.PutForward(ctx, "all@jansen.example", group), mail.Denied, wire.LogInAgain)
	wantKind(t, owner.RemoveForward(ctx, "all@jansen.example"), mail.Denied, wire.LogInAgain)
}

func TestAUsersAddressRequestsALinkToTheirContactAddress(t *testing.T) {
	fx := newSchoolFixture(t, "")
	for contact, sent := range map[mail.Address]bool{"me@else.example": true, "okapi@jansen.example": false} {
		fx.must(fx.admin.SetUserMailbox(fx.ctx(), "jansen", ursulaAddress, wire.UserMailboxPatch{Contact: &contact}))
		fx.clockOffset += time.Hour
		fx.links = nil
		noError(t, fx.server.resources.sessions.SendLoginLink(fx.ctx(), &wire.Link{To: ursulaAddress}, netip.Addr{}))
		to, link, _ := strings.Cut(fx.links[0], " ")
		if to != string(contact) || (link != "") != sent {
			t.Errorf("with the contact address %s, the notices are %q", contact, fx.links)
		}
	}
}
