package machine

import (
	"testing"

	"bsmtpd/account/auth/users"
)

func TestAnOlderMemberNeverSeesTheSupportRole(t *testing.T) {
	login := users.StartSession{Session: users.Session{Principal: users.OIDCPrincipal("issuer", "17"), Role: users.Support}}
	for _, c := range []any{login, users.Put{Name: "sam", Role: users.Support}} {
		if CheckProposal(c, users.SupportVersion-1, "old") == nil {
			t.Errorf("%T is permitted beside an older member", c)
		}
	}
	fallback := login.WithoutSupportRole()
	if err := CheckProposal(fallback, users.SupportVersion-1, "old"); err != nil || fallback.Session.Role != users.Helpdesk {
		t.Errorf("got role %q, %v; want a login as help desk", fallback.Session.Role, err)
	}
}
