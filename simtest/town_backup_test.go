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

// backup takes a backup of some node while mail comes in, and looks whether all that was
// taken before is in it.
func (c *town) backup() {
	c.w.TryMail(1, c.someone()+"@"+providerDomain)
	must := c.boxed()
	c.letters()
	var copied bytes.Buffer
	err := c.w.cluster.operate(func(ctx context.Context, a *client.Client) error {
		copied.Reset()
		_, err := a.Backup(ctx, &copied, nil)
		return err
	})
	c.w.Note("cluster backup: %v", err)
	if err != nil {
		return
	}
	c.w.fault("a backup is taken")
	there := c.w.restored(&copied)
	if !c.w.cluster.down() {
		c.w.checker.lookIntoTrash()
	}
	for id, l := range must {
		_, binned := c.w.checker.binned[spool.Item{Queue: spool.MailboxQueue(mail.Login(strings.Split(l.To[0], "@")[0])), ID: id}]
		if text, ok := there[id]; !binned && !c.w.checker.wasRemoved(id) && (!ok || !bytes.HasSuffix(text, l.Text)) {
			c.w.breaks(1, "letter %d (%s) was taken before a backup, and is not in it: %.80q", l.Number, id, text)
		}
	}
}

// boxed are letters that lie in mailboxes, where they stay until somebody removes them.
func (c *town) boxed() map[mail.ID]*Letter {
	out := map[mail.ID]*Letter{}
	for _, l := range c.w.ledger.all() {
		if len(l.To) == 1 && strings.HasSuffix(l.To[0], "@"+providerDomain) {
			for _, copy := range l.Copies() {
				out[copy.ID] = l
			}
		}
	}
	return out
}

// restored is the mail of a cluster that is made of a backup.
func (w *World) restored(backup io.Reader) map[mail.ID][]byte {
	w.t.Helper()
	d, out := newDisk(), map[mail.ID][]byte{}
	d.setFree(diskBytes)
	h := host.Host{FS: d, Rand: func(name string) *rand.Rand { return w.chance.stream("restored " + name) }}
	c := config.Node{DataDir: dataDir, Name: "restored"}
	if len(w.keyring.keys) > 0 {
		w.keyring.keepKeys(d, strings.Join(w.keyring.keys, ""))
		c.Encryption = config.Encryption{KeyFile: keyFile, Off: true}
	}
	_, err := node.Restore(h, c, backup, nil)
	w.ok("restore a backup", err)
	db, err := kv.Open(path.Join(dataDir, "state"), kv.Options{FS: d, MustExist: true, Logger: hush{w}})
	w.ok("open what was restored", err)
	rows := spool.Reader{R: db}
	for q := range rows.Queues("", &err) {
		for m := range rows.Messages(q.Name, 0, &err) {
			body, berr := rows.OpenBody(m.Body)
			w.ok("open a restored body", berr)
			out[m.ID], berr = io.ReadAll(body)
			w.ok("read a restored body", berr)
			body.Close()
		}
	}
	w.ok("read what was restored", err)
	w.ok("close what was restored", db.Close())
	return out
}

// hush is a log of a state database of which only the worst is told.
type hush struct{ w *World }

func (hush) Infof(string, ...any)                {}
func (hush) Errorf(string, ...any)               {}
func (h hush) Fatalf(format string, args ...any) { h.w.Fatalf(format, args...) }

// pushing reports whether a session is at work.
func (w *World) pushing() bool {
	if w.cluster.down() {
		return false
	}
	var err error
	now := w.cluster.Node().Cluster().Now()
	busy := slices.ContainsFunc(slices.Collect(w.cluster.rows().Queues("", &err)), func(q spool.Queue) bool { return q.Claim != nil && q.Claim.Until > now })
	w.ok("read the queues", err)
	return busy
}
