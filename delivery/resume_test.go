package delivery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (f *fixture) suspend(s spool.Suspend) {
	f.t.Helper()
	if err := f.apply(s, func(m *spool.Txn) error { return s.Apply(m) }); err != nil {
		f.t.Fatal(err)
	}
}

// Mail that arrived during the suspension is delivered immediately on resuming, but unreachable servers are not
// retried early.
func TestResumedDeliveryGoesAtOnce(t *testing.T) {
	for _, scope := range []spool.SuspensionScope{spool.ScopeAll, spool.SuspensionScope(customerQueue)} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.housekeeper = f.scheduler.NewHousekeeper(f, spool.Reader{R: f.db})
			go f.housekeeper.Run(t.Context())
			m := f.addCustomer(&fakeMX{extensions: allExtensions})
			f.dir.putAccount("offline", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.99")}})
			f.enqueueFor("offline", "x\r\n")
			f.advance(time.Minute)
			f.suspend(spool.Suspend{Scope: scope, By: "op"})
			f.enqueueFor("jansen", "1\r\n")
			for i := range 50 {
				login := fmt.Sprintf("c%d", i)
				a := netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
				f.dir.putAccount(mail.Login(login), directory.Account{Addresses: []netip.Addr{a}})
				f.serve(a.String()+":25", &fakeMX{extensions: allExtensions})
				f.enqueueFor(login, "x\r\n")
			}
			f.advance(5 * time.Minute)
			if f.wantQueued(customerQueue, 1); len(m.received()) != 0 {
				t.Fatal("pushed while delivery was suspended")
			}
			tries := f.accountQueue("offline").Failures
			f.suspend(spool.Suspend{Scope: scope, Resume: true, By: "op"})
			f.advance(2 * time.Second)
			f.wantQueued(customerQueue, 0)
			for i := range 50 {
				f.wantQueued(spool.AccountQueue(mail.Login(fmt.Sprintf("c%d", i))), 0)
			}
			if n := f.accountQueue("offline").Failures; n != tries {
				t.Error("a server that is offline was tried again for that")
			}
		})
	}
}
