package upgrade

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// Nodes that come back with a disk of before, or with a clock that is wrong: they are told
// so, or it does no harm, and the cluster has the same mail before and after.
func TestNodesThatWentAstray(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFleet(t, 3, this)
	f.jansen(t, "127.0.0.1:1") // so his mail stays
	f.transfer(t, f[0])
	x := &sender{l: newLedger(), fleet: f, rnd: rand.New(rand.NewPCG(3, 4))}
	defer x.hangUp()

	t.Run("old data", func(t *testing.T) { f.oldData(t, x) })
	f[2].Stop()
	f[2].use(next)
	for _, wrong := range []string{"1h", "-1h"} {
		t.Run("a clock that is wrong by "+wrong, func(t *testing.T) {
			f[2].skewClock(wrong)
			f[2].Start()
			f.settled(t)
			f[2].Stop()
		})
	}
	t.Run("a clock that is too wrong", f.wrongClock)
	t.Run("a token that has expired", f.expiredToken)

	f.settled(t)
	if got := f.held(t); got.Messages != 20 {
		t.Errorf("of 20 messages %d are there; %v", got.Messages, x.l.faults)
	}
}

// oldData restores the disk of a node from before some mail came.
func (f fleet) oldData(t *testing.T, x *sender) {
	s, copied := f[2], f[2].Data+".before"
	s.Stop()
	harness.MustRun(t, "cp", "-a", s.Data, copied)
	s.Start()
	f.settled(t)
	for range 20 {
		x.send()
	}
	f.settled(t)
	s.Kill()
	if err := os.RemoveAll(s.Data); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(copied, s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start()
	f.settled(t)
	wantWords(t, s.Log().String(), "this node restarted with old data", "never restore a cluster node from a disk snapshot")
	out := f[0].CLI("cluster", "status")
	wantWords(t, out, "WARNING: this node restarted with old data", "it has since recovered the missing entries from its peers")
}

// wrongClock starts a node whose clock is so far behind that its own certificate is of
// the future.
func (f fleet) wrongClock(t *testing.T) {
	s := f[2]
	s.skewClock("-3h")
	s.Launch()
	harness.Retry(t, "it hears that its clock is wrong", func() error {
		err := s.Readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "too early); check NTP on this node") {
			return fmt.Errorf("%w\n%s", err, s.Log().Tail(5))
		}
		return nil
	})
	s.Stop()
	s.skewClock("")
	s.Start()
	f.settled(t)
}

func (f fleet) expiredToken(t *testing.T) {
	s := newServer(t, 5)
	s.use(next)
	s.skewClock("90m")
	wantWords(t, s.refuses("--join", f[0].PeerAddr(), "--token", f[0].JoinToken()), "the token expired at", `"bsmtpd cluster token"`)
}
