package probe

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// setUsers makes the server reject all other users, and returns a function that counts those rejections.
func (srv *fakeServer) setUsers(rejection string, users ...string) (count func() int) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	n := 0
	srv.rcpt = func(local string) string {
		reply := acceptOnly(rejection, users...)(local)
		if strings.HasPrefix(reply, "5") {
			n++
		}
		return reply
	}
	return func() int {
		srv.mu.Lock()
		defer srv.mu.Unlock()
		return n
	}
}

func TestCalloutsRepeatTwoRejectionsADay(t *testing.T) {
	for name, c := range map[string]struct {
		reply   string
		users   []string
		hasTurn bool
		want    int
	}{
		"an unclassified reply":   {"550 Computer says no", []string{"anna"}, true, 1},
		"everybody is rejected":   {"550 Computer says no", nil, true, 2},
		"everybody is unknown":    {unknownUser, nil, true, 2},
		"only postmaster is left": {unknownUser, []string{"postmaster"}, true, 2},
		"another node's turn":     {unknownUser, nil, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, &fakeServer{rcpt: acceptOnly(c.reply, "anna")}, func(fx *fixture) {
				fx.deps.HasTurn = func() bool { return c.hasTurn }
				fx.wantOutcome("anna", Exists)
				count := fx.srv.setUsers(c.reply, c.users...)
				verify := func(n int) {
					for i := range n {
						time.Sleep(10 * time.Minute)
						fx.Verify(fx.t.Context(), "jansen", mail.Address(fmt.Sprintf("user%d@jansen.example", i%3)))
					}
				}
				verify(1)
				first := count() + 2 // the other two users
				verify(23 * 6)
				if repeated := count() - first; repeated != c.want {
					fx.t.Errorf("%d repeated rejections, want %d", repeated, c.want)
				}
			})
		})
	}
}

func TestRememberedRejectionNeverRejectsANewUser(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "postmaster")}, func(fx *fixture) {
		for range 3 {
			fx.wantOutcome("piet", NoSuchUser)
		}
		fx.srv.setUsers(unknownUser, "postmaster", "piet")
		fx.wantOutcome("piet", Exists)
	})
}

func TestRandomAddressIsRejectedOnceADay(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "anna")}, func(fx *fixture) {
		fx.wantOutcome("anna", Exists)
		count := fx.srv.setUsers(unknownUser, "anna")
		for range 24 {
			time.Sleep(2 * time.Hour)
			fx.wantOutcome("anna", Exists)
		}
		if count() != 2 {
			fx.t.Errorf("%d rejections in two days", count())
		}
	})
}

// reroutedStore gives every account another, unreachable server.
type reroutedStore struct{ *fakeStore }

func (reroutedStore) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.11")}}, nil
}

func TestDeliveryOrRouteChangeLiftsTheLimitOnCallouts(t *testing.T) {
	const reply = "550 Computer says no"
	withFixture(t, &fakeServer{rcpt: acceptOnly(reply, "postmaster")}, func(fx *fixture) {
		for _, user := range []string{"piet", "piet", "klaas"} {
			fx.wantOutcome(user, Inconclusive)
		}
		fx.srv.setUsers(reply, "postmaster", "piet")
		fx.wantOutcome("piet", Inconclusive)
		fx.ForgetRejection("Piet@jansen.example")
		fx.wantOutcome("piet", Exists)
		fx.deps.Directory = reroutedStore{fx.store}
		fx.wantOutcome("klaas", Unavailable)
	})
}
