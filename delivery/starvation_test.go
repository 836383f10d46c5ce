package delivery

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// An undecodable message is skipped, and set aside when the session ends.
func TestADamagedMessageLeavesItsQueue(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		bad := f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		tx := f.db.Begin()
		if err := tx.Set(append([]byte("m/"+customerQueue+"\x00"), binary.BigEndian.AppendUint64(nil, uint64(bad))...), []byte{0xff}); err != nil {
			t.Fatal(err)
		}
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		f.done = make(chan struct{})
		f.start()
		f.advance(time.Minute)
		if f.wantQueued(customerQueue, 0); m.bodies() != "2" {
			t.Errorf("%q arrived", m.bodies())
		}
		if q := f.accountQueue("jansen"); q.Messages != 0 || q.Next != 0 {
			t.Errorf("the queue still counts it: %+v", q)
		}
		n := 0
		var err error
		for range (spool.Reader{R: f.db}).DamagedRecords("", &err) {
			n++
		}
		if n != 1 || err != nil {
			t.Errorf("%d rows were set aside, %v", n, err)
		}
	})
}

// The account has more routes than a session can have pending. The last routes must not starve behind the first
// ones, which are permanently down.
func TestManyRoutesOfOneAccountAreAllTried(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		const dead, alive = 40, 3
		f.dir.putAccount("jansen", directory.Account{})
		servers := map[int]*fakeMX{}
		for i := 1; i <= dead+alive; i++ {
			name := mail.Domain(fmt.Sprintf("d%d.example", i))
			addr := fmt.Sprintf("192.0.2.%d", i)
			f.dir.putDomain(name, "jansen", nexthop.Route{Host: addr})
			if i > dead {
				servers[i] = f.serve(addr+":25", &fakeMX{extensions: allExtensions})
			} else {
				f.net.blackhole(addr+":25", true)
			}
		}
		for i := 1; i <= dead+alive; i++ {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i), fmt.Sprintf("info@d%d.example", i))
		}
		f.advance(45 * time.Minute)
		for i, m := range servers {
			if got := m.bodies(); got != fmt.Sprint(i) {
				t.Errorf("server %d got %q", i, got)
			}
		}
		f.wantQueued(customerQueue, dead)
	})
}
