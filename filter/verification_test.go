package filter_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// dryRunRcpt returns the result of the checks that "account explain" runs on an address.
func (fx *fixture) dryRunRcpt(to mail.Address) recipient.Verification {
	fx.t.Helper()
	res, err := fx.newForwarder(directory.Reader{R: fx.db}).ResolveInbound(to)
	fx.must(err)
	res, refusal := res.Admit()
	if refusal != "" {
		return recipient.Verification{Refusal: refusal}
	}
	v, err := fx.filter.DryRunVerification(fx.t.Context(), to, res.Destination)
	fx.must(err)
	return v
}

// wantSameDecision checks the code of a dry run, and that the MX listener then gives the predicted reply.
func (fx *fixture) wantSameDecision(to string, want recipient.Refusal) {
	fx.t.Helper()
	v := fx.dryRunRcpt(mail.Address(to))
	if v.Refusal != want {
		fx.t.Errorf("%s: refusal %q, want %q", to, v.Refusal, want)
	}
	reply := "250"
	if want != "" {
		reply = v.Reply.String()
	}
	if reply == "" {
		fx.t.Fatalf("%s: the dry run has no reply", to)
	}
	fx.sendExpect(externalIP, anna, sampleMessage, []string{to}, reply)
}

func TestDryRunVerificationAgreesWithTheMXListener(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		var ldap fakeListSync
		runCustomFixture(t, func(fx *fixture) { ldap.fx, fx.listSync = fx, &ldap }, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			fx.addForwards("sales@jansen.example > info@jansen.example", "away@jansen.example > jan@home.example")
			for _, local := range []string{"info", "Info+shop", "postmaster", "sales", "away"} {
				fx.wantSameDecision(local+"@jansen.example", "")
			}
			fx.wantSameDecision("piet@jansen.example", recipient.ListOutdated)

			ldap.reachable.Store(true)
			ldap.synced.Store(int64(fx.now()))
			time.Sleep(time.Second)
			fx.wantSameDecision("kees@jansen.example", recipient.NotListed)
		})
	}
}

func TestDryRunVerificationHasNoSideEffects(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		srv := &customerServer{users: map[string]bool{"info": true, "postmaster": true}, rejectReply: "550 5.1.1 User unknown"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		fx.setOnline("jansen")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"piet@jansen.example"}, "550 5.1.1")
		synctest.Wait() // the verifier caches its result after it has answered RCPT
		fx.wantSameDecision("piet@jansen.example", recipient.UnknownUser)
		fx.setPolicy("jansen", "greylist=on")
		time.Sleep(time.Minute) // the recorder stores its pending counts

		effects := func() string {
			families, err := fx.reg.Gatherer().Gather()
			fx.must(err)
			var counters []string
			for _, f := range families {
				if strings.Contains(f.GetName(), "filter") && f.GetMetric()[0].GetCounter() != nil {
					counters = append(counters, f.String())
				}
			}
			var rcpts int
			srv.update(func() { rcpts = srv.rcptCount })
			return fmt.Sprintf("%d commands, %d callout recipients, %v", fx.version.Load(), rcpts, counters)
		}
		before := effects()
		for i := range 200 {
			fx.dryRunRcpt("piet@jansen.example")
			if v := fx.dryRunRcpt(mail.Address(fmt.Sprintf("guess%d@jansen.example", i))); v.Refusal != "" {
				t.Fatalf("an unverified address has the refusal %s", v.Refusal)
			}
		}
		time.Sleep(time.Minute)
		if after := effects(); after != before {
			t.Errorf("before: %s\nafter:  %s", before, after)
		}
	})
}

func TestHoldStopsCalloutsAndItsEndClearsTheirCache(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true, "recipients=required")
		srv := &customerServer{users: map[string]bool{"info": true, "kees": true, "postmaster": true}, rejectReply: "550 5.1.1 User unknown"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		send := func(local, want string) {
			t.Helper()
			time.Sleep(time.Minute)
			fx.sendExpect(externalIP, anna, sampleMessage, []string{local + "@jansen.example"}, want)
		}
		rebuild := func(users map[string]bool) {
			time.Sleep(time.Minute)
			hold := spool.HoldQueue{Queue: spool.AccountQueue("jansen"), Until: fx.now().Add(10 * time.Minute)}
			fx.apply(func(tx kv.Tx) error { return hold.Apply(&spool.Txn{Tx: tx, Now: fx.now()}) })
			srv.update(func() { srv.users, srv.rcptCount = users, 0 })
			send("piet", "250")
			send("stranger", "250")
			srv.update(func() {
				if srv.rcptCount > 0 {
					t.Errorf("%d callouts during the hold", srv.rcptCount)
				}
			})
			time.Sleep(10 * time.Minute)
		}
		send("kees", "250")
		send("piet", "550 5.1.1")

		rebuild(map[string]bool{"info": true, "piet": true, "postmaster": true})
		send("piet", "250")
		send("kees", "550 5.1.1")

		rebuild(map[string]bool{"postmaster": true}) // the hold ends before the users exist
		send("piet", "250")
	})
}
