package machine

import (
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	payroll mail.Address = "payroll@a.example"
	bobOfA  mail.Address = "bob@a.example"
	deskOfA mail.Address = "desk@a.example"
)

func (f *moveFixture) activateProtocol(protocol int) {
	domain := assignDomainCmd("a.example", "a")
	f.apply(f.next, domain.appendTo(Header{At: f.at, Protocol: protocol}.AppendTo(nil)))
	f.next++
}

// newPayrollFixture gives account a the mailboxes bob and desk, and a forward to bob.
func newPayrollFixture(t *testing.T, protocol int) *moveFixture {
	f := &moveFixture{fixture: newFixture(t)}
	f.activateProtocol(protocol)
	f.put(mailboxOfA("bob", bobOfA))
	f.put(mailboxOfA("desk", deskOfA))
	f.do(forwardOfA(payroll, false, bobOfA))
	return f
}

// editPayroll replaces the destinations as the API does.
func (f *moveFixture) editPayroll(to []mail.Address, resume ...mail.Address) {
	f.t.Helper()
	f.at = f.at.Add(time.Minute)
	c := relay.PutForward{Login: "a", From: payroll, To: to, MaxForwards: 10}
	if err := c.Bind(f.dir(), f.at, f.m.Protocol(), resume...); err != nil {
		f.t.Fatal(err)
	}
	f.do(cmd(c))
	f.at = f.at.Add(time.Minute)
}

func TestANewOwnerOfAnAddressInheritsNoForward(t *testing.T) {
	for name, reassign := range map[string]func(*moveFixture){
		"mailbox": func(f *moveFixture) { f.put(mailboxOfA("bob", bobOfA)) },
		"alias":   func(f *moveFixture) { f.put(mailboxOfA("desk", deskOfA, bobOfA)) },
	} {
		for _, protocol := range []int{PreviousProtocol, ProtocolVersion} {
			t.Run(name, func(t *testing.T) {
				f := newPayrollFixture(t, protocol)
				f.removeMailbox("bob")
				f.do(cmd(directory.RemoveAccount{Login: "bob", Purge: true}))
				f.editPayroll([]mail.Address{deskOfA, bobOfA})
				f.activateProtocol(ProtocolVersion)
				reassign(f)
				f.wantForwarded(payroll, deskOfA)
				members := []mail.Address{bobOfA, deskOfA}
				for range 2 {
					f.editPayroll(members)
					f.wantForwarded(payroll, deskOfA)
				}
				f.editPayroll(members, bobOfA)
				f.wantForwarded(payroll, members...)
			})
		}
	}
}

func TestAnEditBeforeFinalizationResumesNothing(t *testing.T) {
	f := newPayrollFixture(t, relay.BindingVersion-1)
	f.removeMailbox("bob")
	f.put(mailboxOfA("desk", deskOfA, bobOfA))
	f.wantForwarded(payroll)
	c := relay.PutForward{Login: "a", From: payroll, To: []mail.Address{bobOfA, deskOfA}}
	if err := c.Bind(f.dir(), f.at.Add(time.Minute), f.m.Protocol()); mail.KindOf(err) != mail.Conflict {
		t.Errorf("the edit returned %v", err)
	}
	f.editPayroll(c.To[1:])
	f.editPayroll(c.To)
	f.wantForwarded(payroll, c.To...)
}

func TestARemovedDestinationIsNotReachedIndirectly(t *testing.T) {
	f := newPayrollFixture(t, ProtocolVersion)
	f.do(assignDomainCmd("b.example", "a"))
	f.do(forwardOfA("@b.example", false, "@a.example"))
	f.editPayroll([]mail.Address{"Bob+pay@a.example", "bob@b.example"})
	f.removeMailbox("bob")
	f.do(forwardOfA(bobOfA, false, deskOfA))
	f.wantForwarded(payroll)
	f.wantForwarded("bob@b.example", deskOfA)
}

func TestForwardsDoNotFollowADomainToAnotherCustomer(t *testing.T) {
	f := newMailboxFixture(t)
	f.put(directory.Account{Login: "other"})
	f.put(mailboxOfA("bob", "bob@b.example"))
	to := []mail.Address{"bob@b.example", "head@b.example", "never@b.example"}
	f.editPayroll(to)
	f.do(assignDomainCmd("b.example", "other"))
	f.wantForwarded(payroll, "never@b.example")
	f.do(assignDomainCmd("b.example", "a"))
	f.wantForwarded(payroll, to...)
}

func TestForwardsDoNotFollowAReusedLogin(t *testing.T) {
	f := newPayrollFixture(t, ProtocolVersion)
	account := directory.Account{Login: "smit", Aliases: []string{"jan"}}
	f.put(account)
	forward := relay.Forward{Login: "a", From: payroll, To: []mail.Address{"smit@isp.example", "jan@isp.example"}, Added: f.at}
	f.do(cmd(directory.RemoveAccount{Login: "smit"}))
	f.at = f.at.Add(time.Minute)
	f.put(account)
	removed, err := forward.RemovedDestinations(directory.Reader{R: f.db, ProviderDomains: []mail.Domain{"isp.example"}})
	if err != nil || len(removed) != 2 {
		t.Errorf("the removed destinations are %v (%v)", removed, err)
	}
}

// withoutFormerHolders is the state as another cluster has it after a move.
type withoutFormerHolders struct{ kv.Reader }

func (r withoutFormerHolders) Get(key []byte) ([]byte, error) {
	if string(key) == "Af/"+string(bobOfA) {
		return nil, nil
	}
	return r.Reader.Get(key)
}

func TestAMovedForwardWaitsForItsRemovedMailbox(t *testing.T) {
	f := newPayrollFixture(t, ProtocolVersion)
	forward := &relay.Forward{Login: "a", From: payroll, To: []mail.Address{bobOfA}, Added: f.at}
	f.removeMailbox("bob")
	f.put(mailboxOfA("successor", bobOfA))
	moved, err := forward.ForExport(f.dir(), true)
	if err != nil {
		t.Fatal(err)
	}
	wantRemoved := func(want int) {
		t.Helper()
		if removed, err := moved.RemovedDestinations(directory.Reader{R: withoutFormerHolders{f.db}}); err != nil || len(removed) != want {
			t.Errorf("the removed destinations are %v (%v), want %d", removed, err, want)
		}
	}
	wantRemoved(1)
	f.removeMailbox("successor")
	f.put(mailboxOfA("bob", bobOfA))
	wantRemoved(0)
}
