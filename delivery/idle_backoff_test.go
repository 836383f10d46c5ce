package delivery

import (
	"testing"
	"time"

	"bsmtpd/spool"
)

// Repeated idle sessions must not add thousands of commands to the Raft log, but a login must still start delivery
// immediately.
func TestAQueueWhoseSessionsDoNothingIsNotTriedAllTheTime(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		all := f.addCustomers(2, slowServers(0))
		for _, m := range f.nodes { // the nodes report stale leader contact, although their commands succeed
			since := time.Now().Add(-20 * time.Second)
			m.leaderLostAt.Store(&since)
		}
		f.fixture.enqueueFor("c1", "1\r\n")
		f.advanceAndSample(3*time.Minute, time.Second)
		if n := f.claims["n1"] + f.claims["n2"]; n < 3 || n > 15 {
			t.Fatalf("%d attempts in 3 minutes", n)
		}
		f.advanceAndSample(time.Hour, time.Minute)
		if n := f.claims["n1"] + f.claims["n2"]; n > 40 {
			t.Fatalf("%d attempts in an hour", n)
		}
		for _, m := range f.nodes {
			m.leaderLostAt.Store(nil)
		}
		f.login("c1")
		f.advance(time.Second)
		if all[0].bodies() != "1" {
			t.Fatal("the login was held up, too")
		}
		f.enqueueFor("c1", "2\r\n")
		f.advance(time.Second)
		if got := all[0].bodies(); got != "1 2" {
			t.Fatalf("after a session that went well new mail was held up: %q", got)
		}
	})
}

func TestIdleBackoffIsBounded(t *testing.T) {
	b := idleBackoff{}
	for i := range maxIdleQueues + 10 {
		b.record(spool.AccountQueue(customerLogin(i)), true, 1)
	}
	if len(b) > maxIdleQueues {
		t.Fatalf("%d queues", len(b))
	}
}
