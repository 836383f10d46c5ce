package simtest

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// checkBackup takes a backup of a random node while mail is arriving. It verifies that the backup contains all
// mailbox messages accepted before it began.
func (sim *simulation) checkBackup() {
	sim.w.TrySendMail(1, sim.randomAccount()+"@"+providerDomain)
	want := sim.mailboxMessages()
	sim.sendRandomMail()
	var buf bytes.Buffer
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		buf.Reset()
		_, err := a.Backup(ctx, &buf, nil)
		return err
	})
	sim.w.Logf("cluster backup: %v", err)
	if err != nil {
		return
	}
	sim.w.countFault("a backup is taken")
	restored, complete := sim.w.restoreMessages(&buf)
	if !complete {
		return
	}
	if !sim.w.cluster.isDown() {
		sim.w.checker.scanTrash()
	}
	for id, msg := range want {
		_, trashed := sim.w.checker.seenInTrash[spool.Item{Queue: spool.MailboxQueue(mail.Login(strings.Split(msg.To[0], "@")[0])), ID: id}]
		if data, ok := restored[id]; !trashed && !sim.w.checker.wasRemoved(id) && (!ok || !bytes.HasSuffix(data, msg.Data)) {
			sim.w.reportViolation(1, "message %d (%s) was accepted before a backup, but is not in it: %.80q", msg.Number, id, data)
		}
	}
}

// mailboxMessages returns the accepted messages for mailboxes. They stay in the spool until they are removed.
func (sim *simulation) mailboxMessages() map[mail.ID]*Message {
	out := map[mail.ID]*Message{}
	for _, msg := range sim.w.ledger.all() {
		if len(msg.To) == 1 && strings.HasSuffix(msg.To[0], "@"+providerDomain) {
			for _, accepted := range msg.Acceptances() {
				out[accepted.ID] = msg
			}
		}
	}
	return out
}

// restoreMessages restores a backup to a new disk and returns the data of every message in it. complete is false
// if the backup reports missing mail after the object store has sent corrupt replies, which a node cannot distinguish
// from a corrupt object.
func (w *World) restoreMessages(backup io.Reader) (_ map[mail.ID][]byte, complete bool) {
	w.t.Helper()
	d, out := newDisk(), map[mail.ID][]byte{}
	d.setFree(diskBytes)
	h := host.Host{FS: d, Rand: func(name string) *rand.Rand { return w.random.stream("restored " + name) }}
	conf := config.Node{DataDir: dataDir, Name: "restored"}
	if len(w.keyring.keys) > 0 {
		w.keyring.writeKeyFileDurably(d, strings.Join(w.keyring.keys, ""))
		conf.Encryption = config.Encryption{KeyFile: keyFile, Off: true}
	}
	info, err := node.Restore(h, conf, backup, nil)
	w.must("restore a backup", err)
	if info.LostChunks > 0 && strings.Contains(w.Coverage(), string(ObjectCorruptReply)) {
		return nil, false
	}
	db, err := kv.Open(path.Join(dataDir, "state"), kv.Options{FS: d, MustExist: true, Logger: fatalOnlyLogger{w}})
	w.must("open what was restored", err)
	state := spool.Reader{R: db}
	for q := range state.Queues("", &err) {
		for m := range state.Messages(q.Name, 0, &err) {
			body, berr := state.OpenBody(m.Body)
			w.must("open a restored body", berr)
			out[m.ID], berr = io.ReadAll(body)
			w.must("read a restored body", berr)
			body.Close()
		}
	}
	w.must("read what was restored", err)
	w.must("close what was restored", db.Close())
	return out, true
}

// fatalOnlyLogger is a state store logger that fails the test on a fatal error and discards everything else.
type fatalOnlyLogger struct{ w *World }

func (fatalOnlyLogger) Infof(string, ...any)                {}
func (fatalOnlyLogger) Errorf(string, ...any)               {}
func (l fatalOnlyLogger) Fatalf(format string, args ...any) { l.w.Fatalf(format, args...) }

// isPushing reports whether any delivery session holds an unexpired claim.
func (w *World) isPushing() bool {
	if w.cluster.isDown() {
		return false
	}
	var err error
	now := w.cluster.Instance().Cluster().Now()
	busy := slices.ContainsFunc(slices.Collect(w.cluster.spoolState().Queues("", &err)), func(q spool.Queue) bool { return q.Claim != nil && q.Claim.Until > now })
	w.must("read the queues", err)
	return busy
}
