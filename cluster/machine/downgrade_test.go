package machine

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// siftedCmd is a message of the filter: to one recipient with a field, and for another into
// the quarantine.
func siftedCmd(login mail.Login) Command {
	to := func(who mail.Address) []mail.Recipient { return []mail.Recipient{{Address: who + "@example.com"}} }
	c := cmd(Arrive{Message: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: 4, Targets: []spool.Target{
			{Queue: spool.AccountQueue(login), To: to("one")}, {Queue: spool.QuarantineQueue(login), To: to("other")}}},
		Copies: []spool.Copy{{PrependHeaders: "X-Verdict: good\r\n"}, {PrependHeaders: "X-Verdict: bad\r\n", Expires: mail.At(time.Now().AddDate(100, 0, 0)), QuarantineLimit: 1000}},
	}})
	c.beside = []byte("text")
	return c
}

func TestWhatTheFilterWroteIsTakenBackBeforeTheOlderBuildReadsIt(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	newer := func() bool {
		tx := r.db.Begin()
		defer tx.Discard()
		newer, err := r.m.HasNewer(tx)
		if err != nil {
			t.Fatal(err)
		}
		return newer
	}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), accountCmd("berta", 10_000), mailCmd("plain", "account/anna")))
	if newer() {
		t.Fatal("plain mail is said to be newer")
	}
	r.apply(2, entryOf(2000, siftedCmd("anna"), siftedCmd("berta"), siftedCmd("anna")))
	if !newer() {
		t.Fatal("the older build would be let in to what it does not read")
	}
	told := cmd(spool.Digest{Queue: "quarantine/anna", UpTo: mail.NewID(2, 0), Notice: spool.Enqueue{Size: 4, Targets: []spool.Target{
		{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}})
	told.beside = []byte("look")
	if replies, _ := r.apply(3, entryOf(2500, told)); replies[0][0].Err != nil {
		t.Fatal(replies[0][0].Err)
	}
	announced := cmd(directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, From: mail.At(time.Unix(86400, 0)), ShortNotice: true, By: "op"})
	if replies, _ := r.apply(4, entryOf(2600, announced)); replies[0][0].Err != nil {
		t.Fatal(replies[0][0].Err)
	}
	parts := 0
	for c := (StepBack{By: "op", Most: 1}); ; parts++ {
		replies, _ := r.apply(uint64(5+parts), entryOf(3000, cmd(c)))
		if replies[0][0].Err != nil || parts > 50 {
			t.Fatal(parts, replies[0][0].Err)
		}
		did := replies[0][0].Value.(SteppedBack)
		if !did.More {
			break
		}
		c = StepBack{Most: 1, After: did.Last, Copies: did.Copies}
	}
	if newer() {
		t.Errorf("something newer is left after %d parts", parts)
	}
	if d, err := (spool.Reader{R: r.db}).DigestPosition("quarantine/anna"); err != nil || d.UpTo != 0 {
		t.Errorf("the older build would leave behind what anna was told: %+v, %v", d, err)
	}
	if all, err := (directory.Reader{R: r.db}).Announcements(); err != nil || len(all) != 0 {
		t.Errorf("addresses are still announced: %+v, %v", all, err)
	}
	var err error
	removed := 0
	for range (spool.Reader{R: r.db}).Trash(spool.Item{}, &err) {
		removed++
	}
	if err != nil || removed != 3 {
		t.Errorf("%d of 3 quarantined messages are in the trash, %v", removed, err)
	}
	if _, err := (spool.Reader{R: r.db}).Verify(func(f spool.Fault) { t.Errorf("%+v", f) }, nil); err != nil {
		t.Error(err)
	}
}

// The step has many parts, and from the first one on operators remove mail as older builds do,
// which cannot read a row with fields that they do not know.
func TestWhatIsRemovedAmidAStepBackCanBeReadByTheOlderBuild(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000)))
	marked := cmd(Arrive{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: 4, Targets: []spool.Target{
		{Queue: "account/anna", To: []mail.Recipient{{Address: "one@example.com"}}}}}, Copies: []spool.Copy{{PrependHeaders: "X-Verdict: good\r\n"}}}})
	marked.beside = []byte("text")
	r.apply(2, entryOf(2000, marked))
	remove := spool.Act{Action: spool.ActRemove, By: "op", Items: []spool.Item{{Queue: "account/anna", ID: mail.NewID(2, 0)}}}
	r.apply(3, entryOf(3000, cmd(remove), cmd(StepBack{Most: BackRows})))
	n := 0
	var err error
	for m := range (spool.Reader{R: r.db}).Trash(spool.Item{}, &err) {
		if n++; m.Message.PrependHeaders != "" || m.Message.Tracked || m.Message.Size != 4 {
			t.Errorf("in the trash there is %+v", m.Message)
		}
	}
	if err != nil || n == 0 {
		t.Errorf("%d messages in the trash, %v", n, err)
	}
}

func TestTheOlderBuildFindsNoPasskeys(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000)))
	put := users.PutPasskey{Principal: "account/anna", OwnerCreated: 1000, ID: []byte("phone"), PublicKey: []byte("key"), Name: "my phone", By: "account/anna"}
	if replies, _ := r.apply(2, entryOf(2000, cmd(put))); replies[0][0].Err != nil {
		t.Fatal(replies[0][0].Err)
	}
	for i, want := range []bool{true, false} {
		tx := r.db.Begin()
		newer, err := r.m.HasNewer(tx)
		tx.Discard()
		if err != nil || newer != want {
			t.Errorf("after %d steps something newer is there: %v, %v", i, newer, err)
		}
		r.apply(uint64(3+i), entryOf(3000, cmd(StepBack{By: "op", Most: BackRows})))
	}
}
