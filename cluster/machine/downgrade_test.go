package machine

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// filteredCmd returns an EnqueueFiltered command that queues a message with an added header for one recipient and
// quarantines it for another.
func filteredCmd(login mail.Login) Command {
	to := func(local mail.Address) []mail.Recipient { return []mail.Recipient{{Address: local + "@example.com"}} }
	c := cmd(EnqueueFiltered{Message: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: 4, Targets: []spool.Target{
			{Queue: spool.AccountQueue(login), To: to("one")}, {Queue: spool.QuarantineQueue(login), To: to("other")}}},
		Copies: []spool.Copy{{PrependHeaders: "X-Verdict: good\r\n"}, {PrependHeaders: "X-Verdict: bad\r\n", Expires: mail.At(time.Now().AddDate(100, 0, 0)), QuarantineLimit: 1000}},
	}})
	c.data = []byte("text")
	return c
}

func TestDowngradeRemovesFilterRecords(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	hasNewer := func() bool {
		tx := r.db.Begin()
		defer tx.Discard()
		hasNewer, err := r.m.NeedsDowngrade(tx)
		if err != nil {
			t.Fatal(err)
		}
		return hasNewer
	}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), accountCmd("berta", 10_000), mailCmd("plain", "account/anna")))
	if hasNewer() {
		t.Fatal("plain mail is said to be newer")
	}
	r.apply(2, entryOf(2000, filteredCmd("anna"), filteredCmd("berta"), filteredCmd("anna")))
	if !hasNewer() {
		t.Fatal("the older build would be let in to what it does not read")
	}
	digest := cmd(spool.Digest{Queue: "quarantine/anna", UpTo: mail.NewID(2, 0), Notice: spool.Enqueue{Size: 4, Targets: []spool.Target{
		{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}})
	digest.data = []byte("look")
	if replies, _ := r.apply(3, entryOf(2500, digest)); replies[0][0].Err != nil {
		t.Fatal(replies[0][0].Err)
	}
	announced := cmd(directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, From: mail.At(time.Unix(86400, 0)), ShortNotice: true, By: "op"})
	if replies, _ := r.apply(4, entryOf(2600, announced)); replies[0][0].Err != nil {
		t.Fatal(replies[0][0].Err)
	}
	steps, directoryVersion := 0, r.m.DirectoryVersion()
	for c := (Downgrade{By: "op", Limit: 1}); ; steps++ {
		replies, _ := r.apply(uint64(5+steps), entryOf(3000, cmd(c)))
		if replies[0][0].Err != nil || steps > 50 {
			t.Fatal(steps, replies[0][0].Err)
		}
		res := replies[0][0].Value.(DowngradeResult)
		if !res.More {
			break
		}
		c = Downgrade{Limit: 1, AfterLogin: res.LastLogin, AfterMessage: res.LastMessage}
	}
	if hasNewer() {
		t.Errorf("something newer is left after %d parts", steps)
	}
	if r.m.DirectoryVersion() == directoryVersion {
		t.Error("cached settings outlive the downgrade")
	}
	if d, err := (spool.Reader{R: r.db}).DigestPosition("quarantine/anna"); err != nil || d.UpTo != 0 {
		t.Errorf("the downgrade left anna's digest position behind: %+v, %v", d, err)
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
	if _, err := (spool.Reader{R: r.db}).Verify(func(f spool.Inconsistency) { t.Errorf("%+v", f) }, nil); err != nil {
		t.Error(err)
	}
}

// A downgrade takes many steps. From the first step on, operators remove mail with the older command. The resulting
// trash records must not have newer fields, which an older build cannot decode.
func TestMailRemovedDuringDowngradeIsReadableByOlderBuild(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000)))
	marked := cmd(EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: 4, Targets: []spool.Target{
		{Queue: "account/anna", To: []mail.Recipient{{Address: "one@example.com"}}}}}, Copies: []spool.Copy{{PrependHeaders: "X-Verdict: good\r\n"}}}})
	marked.data = []byte("text")
	r.apply(2, entryOf(2000, marked))
	remove := spool.Act{Action: spool.ActRemove, By: "op", Items: []spool.Item{{Queue: "account/anna", ID: mail.NewID(2, 0)}}}
	r.apply(3, entryOf(3000, cmd(remove), cmd(Downgrade{Limit: DowngradeBatch})))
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
		hasNewer, err := r.m.NeedsDowngrade(tx)
		tx.Discard()
		if err != nil || hasNewer != want {
			t.Errorf("after %d steps something newer is there: %v, %v", i, hasNewer, err)
		}
		r.apply(uint64(3+i), entryOf(3000, cmd(Downgrade{By: "op", Limit: DowngradeBatch})))
	}
}

func TestDowngradeClearsTheBatchesOfAuditRecords(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), mailCmd("text", "account/anna")))
	var err error
	queued := slices.Collect(spool.Reader{R: r.db}.Messages("account/anna", 0, &err))
	hold := spool.Act{Action: spool.ActHold, By: "op", Reason: "test", Items: []spool.Item{{Queue: "account/anna", ID: queued[0].ID}}}
	applyStamped(t, r, ProtocolVersion, cmd(hold))
	dir := directory.Reader{R: r.db}
	want := slices.Collect(dir.Audit(0, &err))
	if err != nil || want[len(want)-1].Batch == nil {
		t.Fatalf("the hold was audited as %+v, %v", want, err)
	}
	copies := func() map[string]string {
		rows := map[string]string{}
		for k, v := range r.db.Scan([]byte("z"), []byte("{"), &err) {
			if !strings.HasPrefix(string(k), "z/") {
				rows[string(k)] = string(v)
			}
		}
		return rows
	}
	wantCopies := copies()

	applyStamped(t, r, ProtocolVersion, cmd(Downgrade{Limit: DowngradeBatch}))
	want[len(want)-1].Batch = nil
	if got := slices.Collect(dir.Audit(0, &err)); err != nil || !slices.Equal(got, want) {
		t.Errorf("the audit log is %+v, want %+v; %v", got, want, err)
	}
	if got := copies(); len(got) == 0 || !maps.Equal(got, wantCopies) {
		t.Errorf("the accounts' copies are %q, want %q", got, wantCopies)
	}
}
