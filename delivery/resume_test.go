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

func (w *world) suspend(s spool.Suspend) {
	w.t.Helper()
	if err := w.move(s, func(m *spool.Txn) error { return s.Apply(m) }); err != nil {
		w.t.Fatal(err)
	}
}

// What came while delivery was suspended goes at once when it is resumed, and no server that
// did not answer is tried before its time.
func TestResumedDeliveryGoesAtOnce(t *testing.T) {
	for _, scope := range []spool.Scope{spool.ScopeAll, spool.Scope(jansensQueue)} {
		story(t, func(t *testing.T, w *world) {
			w.keeper = w.pusher.NewHousekeeper(w, spool.Reader{R: w.db})
			go w.keeper.Run(t.Context())
			m := w.jansen(&mx{offers: allOffers})
			w.dir.put("offline", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.99")}})
			w.mail("offline", "x\r\n")
			w.pass(time.Minute)
			w.suspend(spool.Suspend{Scope: scope, By: "op"})
			w.mail("jansen", "1\r\n")
			for i := range 50 {
				login := fmt.Sprintf("c%d", i)
				a := netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
				w.dir.put(mail.Login(login), directory.Account{Addresses: []netip.Addr{a}})
				w.serve(a.String()+":25", &mx{offers: allOffers})
				w.mail(login, "x\r\n")
			}
			w.pass(5 * time.Minute)
			if w.left(jansensQueue, 1); len(m.got()) != 0 {
				t.Fatal("pushed while delivery was suspended")
			}
			tries := w.queue("offline").Failures
			w.suspend(spool.Suspend{Scope: scope, Resume: true, By: "op"})
			w.pass(2 * time.Second)
			w.left(jansensQueue, 0)
			for i := range 50 {
				w.left(spool.AccountQueue(mail.Login(fmt.Sprintf("c%d", i))), 0)
			}
			if n := w.queue("offline").Failures; n != tries {
				t.Error("a server that is offline was tried again for that")
			}
		})
	}
}
