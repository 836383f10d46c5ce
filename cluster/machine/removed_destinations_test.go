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
	if err := c.Bind(f.dir(), f.at, resume...); err != nil {
		f.t.Fatal(err)
	}
	if f.m.Protocol() < relay.BindingVersion { // as older releases have logged it
		c.Bindings = nil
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

func TestOnlyAReassignmentAfterFinalizationIsSkipped(t *testing.T) {
	const home = "bob@home.example"
	for name, c := range map[string]struct {
		reassign Command
		want     mail.Address
	}{
		"mailbox":  {putCmd(mailboxOfA("bob", bobOfA)), bobOfA},
		"alias":    {putCmd(mailboxOfA("desk", deskOfA, bobOfA)), bobOfA},
		"group":    {groupOfA(bobOfA, deskOfA), deskOfA},
		"forward":  {forwardOfA(bobOfA, false, home), home},
		"customer": {assignDomainCmd("b.example", "other"), "bob@b.example"},
	} {
		member := bobOfA
		if name == "customer" {
			member = c.want
		}
		setup := func(t *testing.T) *moveFixture {
			f := newPayrollFixture(t, relay.BindingVersion-1)
			f.put(directory.Account{Login: "other"})
			f.do(assignDomainCmd("b.example", "a"))
			f.put(mailboxOfA("bob", bobOfA, "bob@b.example"))
			f.editPayroll([]mail.Address{member})
			f.purgeBob()
			return f
		}
		t.Run(name+" before", func(t *testing.T) {
			f := setup(t)
			f.do(c.reassign)
			f.wantForwarded(payroll, c.want)
			f.do(cmd(Finalize{Protocol: relay.BindingVersion}))
			f.activateProtocol(ProtocolVersion)
			f.wantForwarded(payroll, c.want)
			f.editPayroll([]mail.Address{member, "new@home.example"})
			f.wantForwarded(payroll, c.want, "new@home.example")
		})
		t.Run(name+" after", func(t *testing.T) {
			f := setup(t)
			f.do(cmd(Finalize{Protocol: relay.BindingVersion}))
			f.activateProtocol(ProtocolVersion)
			f.do(c.reassign)
			f.wantForwarded(payroll)
		})
	}
}

func (f *moveFixture) purgeBob() {
	f.removeMailbox("bob")
	f.do(cmd(directory.RemoveAccount{Login: "bob", Purge: true}))
	f.at = f.at.Add(time.Minute)
}

func TestFinalizationKeepsTheRoutingOfAVacantAddress(t *testing.T) {
	f := newPayrollFixture(t, relay.BindingVersion-1)
	f.do(assignDomainCmd("b.example", "a"))
	f.do(forwardOfA("@b.example", false, "@a.example"))
	f.do(groupOfA("direct@a.example", bobOfA))
	f.do(groupOfA("indirect@a.example", "bob@b.example"))
	f.purgeBob()
	for _, protocol := range []int{relay.BindingVersion - 1, ProtocolVersion} {
		f.activateProtocol(protocol)
		f.wantForwarded("direct@a.example")
		f.wantForwarded("indirect@a.example", bobOfA)
	}
}

func TestARestoredMailboxInheritsNothingFromALaterNamesake(t *testing.T) {
	f := newPayrollFixture(t, ProtocolVersion)
	first := *f.record("bob")
	restore := StartRestore{Login: "bob", Customer: first.Created, OwnerCustomer: f.record("a").Created}
	restore.Account = &AccountBackup{Account: first}
	f.purgeBob()
	f.put(mailboxOfA("bob", bobOfA))
	f.do(groupOfA("board@a.example", bobOfA))
	for range 2 { // the second time, the purged mailbox is itself a restored one
		f.purgeBob()
		f.do(cmd(restore))
		f.wantForwarded("board@a.example")
		f.wantForwarded(payroll, bobOfA)
		f.editPayroll([]mail.Address{bobOfA}, bobOfA)
	}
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

func TestANewMailboxInheritsNothingFromAForwardThatPredatesFinalization(t *testing.T) {
	f := newPayrollFixture(t, relay.BindingVersion-1)
	f.editPayroll([]mail.Address{bobOfA})
	f.purgeBob()
	f.do(forwardOfA(bobOfA, false, "bob@home.example"))
	f.do(cmd(Finalize{Protocol: relay.BindingVersion}))
	f.activateProtocol(ProtocolVersion)
	f.do(cmd(relay.RemoveForward{Login: "a", From: bobOfA}))
	f.put(mailboxOfA("bob", bobOfA))
	f.wantForwarded(payroll)
}
