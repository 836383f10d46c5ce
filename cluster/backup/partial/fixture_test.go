package partial

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

const (
	login           = mail.Login("jansen")
	accountQueue    = spool.QueueName("account/jansen")
	mailboxQueue    = spool.QueueName("mailbox/jansen")
	quarantineQueue = spool.QueueName("quarantine/jansen")
	outboundQueue   = spool.QueueName("out/example.org")
)

// countingStore counts the bytes that are read from a store.
type countingStore struct {
	objstore.Store
	read atomic.Int64
}

func (s *countingStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := s.Store.Get(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	s.read.Add(int64(len(data)))
	return io.NopCloser(strings.NewReader(string(data))), err
}

// fixture is a node and a repository on disks in memory.
type fixture struct {
	*testing.T
	host  host.Host
	node  *cluster.Node
	store *countingStore
}

func newHost() host.Host {
	var seed atomic.Uint64
	base := rand.Uint64()
	return host.Host{FS: host.MemFS(vfs.NewMem()), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(base, seed.Add(1))) }}
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	f := &fixture{T: t, host: newHost(), store: &countingStore{Store: objstore.NewDir(newHost().FS, "/repo")}}
	f.open()
	f.putAccount(directory.Account{Login: login})
	return f
}

func (f *fixture) open() {
	node, err := cluster.Open(f.host, cluster.Options{Dir: "/data", Node: "n1", SegmentBytes: 1 << 20, ProviderDomains: []mail.Domain{"isp.example"},
		CacheBytes: 1 << 20,
		Settings:   machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler)})
	f.must(err)
	f.Cleanup(func() { node.Close() })
	f.must(node.WaitReady(f.Context()))
	f.node = node
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func propose[R any](f *fixture, c command.WithResult[R]) R {
	f.Helper()
	result, err := command.Propose(f.Context(), f.node, c)
	f.must(err)
	return result
}

func (f *fixture) do(c command.WithoutResult) {
	f.Helper()
	f.must(command.Do(f.Context(), f.node, c))
}

func (f *fixture) putAccount(a directory.Account) {
	f.Helper()
	f.must(propose(f, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}})[0].Err())
}

func (f *fixture) putDomain(d directory.Domain) {
	f.Helper()
	f.must(propose(f, directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}})[0].Err())
}

// removeAccount removes the account with its mail and domains.
func (f *fixture) removeAccount() {
	f.Helper()
	f.purge(accountQueue, mailboxQueue, quarantineQueue)
	domains, err := f.node.Directory().DomainsOf(login)
	f.must(err)
	for _, d := range domains {
		f.do(directory.RemoveDomain{Name: d.Name, By: "test"})
	}
	f.must(f.node.RemoveAccount(f.Context(), directory.RemoveAccount{Login: login, By: "test"}))
}

func (f *fixture) messages(q spool.QueueName) []spool.Message {
	var err error
	all := slices.Collect(f.node.Spool().Messages(q, 0, &err))
	f.must(err)
	return all
}

func (f *fixture) act(action spool.Action, q spool.QueueName, id mail.ID) spool.ActResult {
	f.Helper()
	result, err := f.node.Act(f.Context(), spool.Act{Action: action, Items: []spool.Item{{Queue: q, ID: id}}, By: "test"})
	f.must(err)
	return result
}

func (f *fixture) purge(queues ...spool.QueueName) {
	for _, q := range queues {
		for _, m := range f.messages(q) {
			f.act(spool.ActRemove, q, m.ID)
			f.act(spool.ActPurge, q, m.ID)
		}
	}
}

// text returns a message of the given size that does not compress. It depends only on its arguments.
func text(subject string, size int) string {
	var seed [32]byte
	copy(seed[:], subject)
	data := make([]byte, size)
	rand.NewChaCha8(seed).Read(data)
	copy(data, "Subject: "+subject+"\r\n\r\n")
	return string(data)
}

func target(q spool.QueueName, to ...mail.Address) spool.Target {
	t := spool.Target{Queue: q}
	for _, address := range to {
		t.To = append(t.To, mail.Recipient{Address: address})
	}
	return t
}

// receive stores a message as the SMTP server does. Each copy gets a header that names its queue.
func (f *fixture) receive(body string, targets ...spool.Target) mail.ID {
	f.Helper()
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net", EnvID: "envelope"}, Targets: targets, Size: int64(len(body))}}
	for _, t := range targets {
		c := spool.Copy{PrependHeaders: "X-Queue: " + string(t.Queue) + "\r\n", Expires: f.node.Now().Add(time.Hour), QuarantineLimit: 1 << 30}
		if t.Queue.IsOutbound() {
			c.Sender = &spool.Sender{Login: mail.Login(t.To[0].Address.Local())}
		}
		m.Copies = append(m.Copies, c)
	}
	out, err := f.node.StoreMessage(f.Context(), intake.Message{Mail: m}, strings.NewReader(body), nil)
	f.must(err)
	return out.ID
}

// folder opens the account's folders, and returns the named one. It creates the folder if necessary.
func (f *fixture) folder(name string) folders.Folder {
	f.Helper()
	_, err := f.node.IndexFolders(f.Context(), folders.Index{Login: login, Limit: folders.MaxIndexBatch})
	f.must(err)
	all, err := f.node.Folders().Folders(login)
	f.must(err)
	if i := slices.IndexFunc(all, func(other folders.Folder) bool { return other.Name == name }); i >= 0 {
		return all[i]
	}
	f.do(folders.Manage{Login: login, Op: folders.Create, Name: name})
	return f.folder(name)
}

var testDate = mail.At(time.Date(2020, 2, 3, 4, 5, 6, 0, time.UTC))

func (f *fixture) appendTo(folder, body string, flags folders.FlagSet) {
	f.Helper()
	_, err := f.node.AppendMail(f.Context(), folders.Append{Login: login, Folder: f.folder(folder).ID, Size: int64(len(body)), Date: testDate, FlagSet: flags}, strings.NewReader(body))
	f.must(err)
}

func (f *fixture) entries(folder string) []folders.Entry {
	var err error
	all := slices.Collect(f.node.Folders().Entries(login, f.folder(folder).ID, folders.UIDRange{From: 1, To: folders.MaxUID}, &err))
	f.must(err)
	return all
}

// selectFirst selects the first count messages of a folder.
func (f *fixture) selectFirst(folder string, count int) folders.Selection {
	s := folders.Selection{Login: login, Folder: f.folder(folder).ID}
	for _, e := range f.entries(folder)[:count] {
		s.UIDs = append(s.UIDs, e.UID)
	}
	return s
}

// expunge deletes the first count messages of a folder. They stay in the trash.
func (f *fixture) expunge(folder string, count int) {
	f.Helper()
	_, err := f.node.DeleteMail(f.Context(), folders.Delete{Selection: f.selectFirst(folder, count), By: "IMAP", KeepLimit: 1 << 30})
	f.must(err)
}

func (f *fixture) read(m spool.Message) string {
	f.Helper()
	r, err := f.node.Spool().Open(&m)
	f.must(err)
	data, err := io.ReadAll(r)
	f.must(err)
	return string(data)
}

// contents describes the messages of a folder as a mail client sees them, apart from their UIDs.
func (f *fixture) contents(folder string) (out []string) {
	f.Helper()
	for _, e := range f.entries(folder) {
		m, _, err := f.node.Spool().Message(mailboxQueue, e.ID)
		f.must(err)
		sum, _ := digestOf(strings.NewReader(f.read(m)))
		out = append(out, fmt.Sprintf("%s %d %v %x", e.To, e.Date, e.FlagSet, sum[:4]))
	}
	return out
}

func (f *fixture) wantContents(folder string, want []string) {
	f.Helper()
	if got := f.contents(folder); !slices.Equal(got, want) {
		f.Fatalf("%s has %q, want %q", folder, got, want)
	}
}

func (f *fixture) backup() *repository.Reader {
	f.Helper()
	options := repository.Options{Rand: f.host.Rand("backup")}
	created, err := repository.Create(f.Context(), f.store, f.node.BackupSource(), repository.CreateOptions{Options: options})
	f.must(err)
	repo, err := repository.Open(f.Context(), f.store, options)
	f.must(err)
	b, err := repo.OpenBackup(f.Context(), created.ID)
	f.must(err)
	return b
}

func (f *fixture) tryRestore(b *repository.Reader, req Request) (Result, error) {
	req.Login, req.By = login, "operator"
	return New(f.node).Restore(f.Context(), b, req)
}

// restore runs a restore, and checks how many messages it has restored and how many were present. It
// also verifies the state.
func (f *fixture) restore(b *repository.Reader, req Request, restored, present int) Result {
	f.Helper()
	r, err := f.tryRestore(b, req)
	f.must(err)
	if r.Mailbox.Messages+r.Held.Messages+r.Quarantined.Messages != restored || r.Present.Messages != present {
		f.Fatalf("result %+v, want %d restored and %d present", r, restored, present)
	}
	_, err = f.node.Spool().Verify(func(fault spool.Inconsistency) { f.Errorf("%+v", fault) }, nil)
	f.must(err)
	_, err = f.node.Folders().Verify(func(fault string) { f.Error(fault) })
	f.must(err)
	return r
}

func (f *fixture) wantError(err error, kind mail.Kind, text string) {
	f.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		f.Fatalf("error %v of kind %v, want %q of kind %v", err, mail.KindOf(err), text, kind)
	}
}

func (f *fixture) wantNotes(r Result, texts ...string) {
	f.Helper()
	for _, text := range texts {
		if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, text) {
			f.Errorf("the notes lack %q:\n%s", text, notes)
		}
	}
}
