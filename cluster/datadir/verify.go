package datadir

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"
	"syscall"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"

	"github.com/hashicorp/raft"
)

// Check is one question to a data directory, and the answer.
type Check struct {
	Name    string   `json:"check"`
	Sound   bool     `json:"sound"`
	Warning bool     `json:"warning,omitempty"` // it is sound, and somebody should look at it
	Refuses bool     `json:"refuses_start"`     // a server refuses to start because of it
	Found   string   `json:"found"`
	Do      string   `json:"do,omitempty"`
	Faults  []string `json:"faults,omitempty"` // the first maxFaults of them
	Count   int64    `json:"fault_count,omitempty"`
}

// Report is what Verify found.
type Report struct {
	Dir     string  `json:"directory"`
	Cluster string  `json:"cluster,omitempty"`
	Node    string  `json:"node,omitempty"`
	Applied uint64  `json:"applied,omitempty"` // log index up to which the rows are written
	Hash    string  `json:"hash,omitempty"`    // of the rows, hexadecimal: replicas with the same applied have the same; empty: they cannot be read
	Checks  []Check `json:"checks"`
}

// maxFaults are listed one by one; the rest is counted.
const maxFaults = 20

// Sound reports whether nothing is wrong.
func (r *Report) Sound() bool {
	for _, c := range r.Checks {
		if !c.Sound {
			return false
		}
	}
	return true
}

// Refuses reports whether a server would refuse to start.
func (r *Report) Refuses() bool {
	for _, c := range r.Checks {
		if c.Refuses {
			return true
		}
	}
	return false
}

const (
	doRestore = `a node with peers repairs itself at its next start; otherwise run "bsmtpd spool salvage", or restore the whole data directory from one backup`
	doReplace = `some mail cannot be delivered, and the server may not start: a node with peers repairs itself; otherwise run "bsmtpd spool salvage", or restore from a backup`
	doDropped = "safe to start: mail does not depend on these records, and the server drops them when it next reads them; check the disk"
	doNothing = "safe to start: this is corrected automatically or by the next change, or only wastes disk space"
	doLook    = "safe to start: these records are kept but ignored. " +
		"Messages and bounces among them are not delivered, so compare with a backup or notify the senders"
)

// Verify looks at every byte of a data directory that no server uses, and changes
// nothing. node is the name that a server would have; empty: that of identity.json. progress may be nil. The
// error says why it could not look.
func Verify(h host.Host, dir, node string, given atrest.Given, progress func(what string, done int64)) (*Report, error) {
	if progress == nil {
		progress = func(string, int64) {}
	}
	v := &verification{host: h, report: &Report{Dir: dir}, progress: progress}
	id, fresh, err := Look(h, dir, node, false)
	if why := host.ExplainPermissionError(h.FS, dir, err); why != nil {
		return nil, why
	}
	switch {
	case fresh:
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("there is no data directory %s; specify one with --data", dir))
	case err != nil:
		v.bad("identity", true, err.Error(), "mount its disk, specify the correct directory, or restore it from a backup")
		return v.report, nil
	}
	v.report.Cluster, v.report.Node = id.Cluster, id.Node
	v.good("identity", fmt.Sprintf("node %s of cluster %s", id.Node, id.Cluster))
	if err := v.unlock(id, given); err != nil {
		return nil, err
	}
	if v.keys == nil {
		return v.report, nil
	}
	db, err := OpenState(h.FS, dir, Quiet{}, kv.Options{FS: v.keys.Over(h.FS), ReadOnly: true, MustExist: true})
	if why := host.ExplainPermissionError(h.FS, dir, err); why != nil {
		return nil, why
	}
	if errors.Is(err, syscall.EAGAIN) {
		return nil, mail.Fail(mail.Conflict, fmt.Sprintf("a server is running on %s: stop it first", dir))
	}
	if db != nil {
		defer db.Close()
	}
	v.files(id, db, err)
	if db != nil {
		v.rows(db)
	}
	return v.report, nil
}

type verification struct {
	host     host.Host
	keys     *atrest.Keys
	report   *Report
	progress func(string, int64)
	log      *raftlog.Checked // nil: it cannot be read at all
}

func (v *verification) add(c Check) { v.report.Checks = append(v.report.Checks, c) }

func (v *verification) good(name, found string) { v.add(Check{Name: name, Sound: true, Found: found}) }

func (v *verification) bad(name string, refuses bool, found, do string) {
	v.add(Check{Name: name, Refuses: refuses, Found: found, Do: do})
}

// unlock reads the data keys. Where nothing is encrypted it says nothing.
func (v *verification) unlock(id Identity, given atrest.Given) error {
	safe, err := Unlock(v.host, v.report.Dir, id, given)
	if mail.KindOf(err) == mail.Broken {
		v.bad("data keys", true, err.Error(), doRestore)
		return nil
	}
	if err != nil {
		return cmp.Or(host.ExplainPermissionError(v.host.FS, v.report.Dir, err), err)
	}
	v.keys = safe.Keys
	if key, has := safe.Key(); has && safe.Sound() {
		v.good("data keys", "key "+key.Name()+" decrypts both copies")
	} else if has {
		v.add(Check{Name: "data keys", Sound: true, Warning: true, Found: "one of the two copies is missing, damaged or outdated", Do: "safe to start: the server rewrites it"})
	}
	return nil
}

// files asks what a start asks, in the same words.
func (v *verification) files(id Identity, db *kv.Store, opened error) {
	dir := v.report.Dir
	var rows *machine.Machine
	switch {
	case opened != nil:
		v.bad("state database", true, opened.Error(), doRestore)
	default:
		var err error
		if rows, err = machine.Load(db); err != nil {
			v.bad("state database", true, err.Error(), doRestore)
		} else {
			v.report.Applied = rows.Applied()
			v.good("state database", fmt.Sprintf("all files present; applied up to entry %d", rows.Applied()))
		}
	}
	v.progress("log", 0)
	snaps := snapshots.In(v.host.FS, path.Join(dir, SnapshotDir))
	metas, err := snaps.List()
	if err != nil {
		v.bad("snapshots", true, err.Error(), doRestore)
	}
	v.received(snaps)
	log, err := raftlog.Check(v.host.FS, v.keys, path.Join(dir, LogDir), 0, true)
	if err != nil {
		v.bad("log", true, err.Error(), doRestore)
		return
	}
	v.log = log
	problems, harmless := log.Problems(snapshots.Covered(metas))
	switch {
	case len(problems) > 0:
		v.add(Check{Name: "log", Refuses: true, Found: "accepted mail would be missing", Do: doRestore, Faults: problems, Count: int64(len(problems))})
	case len(harmless) > 0:
		v.add(Check{Name: "log", Found: "already applied entries are damaged", Do: "safe to start, but check the disk. Any affected messages are listed below", Faults: harmless, Count: int64(len(harmless))})
	default:
		found := fmt.Sprintf("entries %d to %d in %d segments", log.First(), log.Last(), log.Files())
		if rest := log.Unfinished(); rest > 0 {
			found += fmt.Sprintf("; followed by %d bytes of an incomplete, unacknowledged write, which the next start discards", rest)
		}
		v.good("log", found)
	}
	if log.Mark != "" {
		v.bad("end of the log", false, log.Mark, "safe to start: the server recreates the file; unless it was removed manually or by an upgrade, compare with a backup first")
	} else {
		v.good("end of the log", fmt.Sprintf("synced up to entry %d", log.Synced))
	}
	if rows == nil {
		return
	}
	v.belong(id, db, rows, metas)
}

// received tells of rows of another node that lie there, whole or a part of them.
func (v *verification) received(snaps *snapshots.Store) {
	whole, parts, err := snaps.Streams()
	switch {
	case err != nil: // told above
	case whole > 0:
		v.add(Check{Name: "received rows", Sound: true, Warning: true, Found: "a snapshot from another node is not fully installed", Do: "safe to start: the server finishes the installation first"})
	case parts > 0:
		v.add(Check{Name: "received rows", Sound: true, Warning: true, Found: "a partially received snapshot", Do: "safe to start: the server deletes it, and the leader sends it again"})
	}
}

// belong asks whether log and rows are of one time.
func (v *verification) belong(id Identity, db *kv.Store, rows *machine.Machine, metas []*raft.SnapshotMeta) {
	from, err := LoadOrigin(db)
	if err == nil {
		err = Continuity(v.report.Dir, id.Ready, v.log.Ends(), rows.Applied(), from, metas)
	}
	first, last, applied := v.log.First(), v.log.Last(), rows.Applied()
	switch {
	case err != nil:
		v.bad("log and rows", true, err.Error(), doRestore)
	case from.Old(first):
		v.good("log and rows", fmt.Sprintf("the state up to entry %d came from another node; the next start deletes the older Raft log", applied))
	case last < applied:
		v.good("log and rows", fmt.Sprintf("the state up to entry %d came from another node or a backup; the Raft log continues after entry %d", applied, max(last, from.Index)))
	default:
		v.good("log and rows", fmt.Sprintf("consistent; %d entries remain to be applied", last-applied))
	}
}

// rows looks into all files of the state database and at all rows.
func (v *verification) rows(db *kv.Store) {
	v.progress("blocks", 0)
	if err := db.CheckFiles(); err != nil {
		v.damagedBlocks(db, err)
	} else {
		v.good("blocks", "all block checksums are valid")
	}
	c := Check{Name: "mail"}
	lost := false
	reader := spool.Reader{R: db}
	if v.log != nil {
		reader.Log = bodystore.New(v.log, v.shelf(db), nil)
	}
	seen, err := reader.Verify(func(f spool.Fault) {
		lost = lost || f.Lost
		c.fault(f.Text)
	}, func(rows int64) { v.progress("rows", rows) }, catalog.Reader{R: db}.VisitBodyRefs)
	if hash, herr := machine.Hash(reader); herr == nil {
		v.report.Hash = hex.EncodeToString(hash[:])
	}
	c.Found = fmt.Sprintf("%d messages in %d queues, %d bodies, %s", seen.Messages, seen.Queues, seen.Bodies, mail.Size(seen.Bytes))
	if sealed := 0; (catalog.Reader{R: db}).VisitBodyRefs(func(spool.BodyID, int64, string) { sealed++ }) == nil && sealed > 0 {
		c.Found += fmt.Sprintf("; %d of the bodies are encrypted MailMirror copies", sealed)
	}
	if err != nil {
		lost = true
		for text := range strings.SplitSeq(err.Error(), "\n") {
			c.fault(text)
		}
	}
	v.end(c, lost)
	v.aside(reader)
	v.directory(db)
	v.quota(db, reader)
	v.folders(db)
}

// damagedBlocks reports which records the damaged blocks may hold.
func (v *verification) damagedBlocks(db *kv.Store, first error) {
	c := Check{Name: "blocks", Found: first.Error(), Do: doReplace}
	gaps, _ := db.Gaps() // without them the first error has to do
	expendable := len(gaps) > 0
	for _, gap := range gaps {
		e, ok := machine.ExpendableIn(gap.Range)
		expendable = expendable && ok
		c.fault(fmt.Sprintf("%s: records from %q to %q: %s", gap.File, gap.From, gap.To, cmp.Or(e.Name, strings.Join(machine.KindsIn(gap.Range), ", "), "indexes")))
	}
	if expendable {
		c.Do = doDropped
	}
	v.add(c)
}

// shelf looks at the files that were kept of the log.
func (v *verification) shelf(db *kv.Store) *bodystore.Shelf {
	s, err := bodystore.OpenShelf(v.host.FS, v.keys, path.Join(v.report.Dir, ShelfDir), db)
	files, bytes := s.Size()
	switch {
	case err != nil:
		v.bad("kept files", true, err.Error(), doRestore)
	case files > 0:
		v.good("kept files", fmt.Sprintf("%d retained Raft log segments with queued mail, %s", files, mail.Size(bytes)))
	}
	return s
}

func (c *Check) fault(text string) {
	if c.Count++; c.Count <= maxFaults {
		c.Faults = append(c.Faults, text)
	}
}

func (v *verification) end(c Check, lost bool) {
	c.Sound = c.Count == 0
	switch {
	case lost:
		c.Do = doReplace
	case !c.Sound:
		c.Do = doNothing
	}
	v.add(c)
}

// aside tells of rows that did not decode and that a server has set aside.
func (v *verification) aside(reader spool.Reader) {
	c := Check{Name: "rows set aside"}
	var err error
	for a := range reader.DamagedRecords("", &err) {
		c.fault(fmt.Sprintf("%s: %s", mail.Time(a.At).Std().Format(time.RFC3339), a.Reason))
	}
	c.Found = "none"
	if c.Count > 0 {
		c.Found = fmt.Sprintf("%d records cannot be decoded", c.Count)
	}
	c.Sound = err == nil
	if err != nil {
		c.fault(err.Error())
		c.Do = doReplace
	} else if c.Count > 0 {
		c.Warning, c.Do = true, doLook
	}
	v.add(c)
}

func (v *verification) directory(db *kv.Store) {
	c := Check{Name: "accounts and domains"}
	r := directory.Reader{R: db}
	var accounts, domains int64
	var aerr, derr error
	for range r.Accounts("", &aerr) {
		accounts++
	}
	for range r.Domains("", &derr) {
		domains++
	}
	for _, err := range []error{aerr, derr} {
		if err != nil {
			c.fault(err.Error())
		}
	}
	c.Found = fmt.Sprintf("%d accounts, %d domains", accounts, domains)
	v.end(c, c.Count > 0)
}

// quota compares what each account was charged with what its queues hold; those
// were compared with their messages before.
func (v *verification) quota(db *kv.Store, reader spool.Reader) {
	c := Check{Name: "quota"}
	var err error
	accounts := int64(0)
	for login, u := range (quota.Reader{R: db}).All(&err) {
		accounts++
		if accounts%1000 == 0 {
			v.progress("quota", accounts)
		}
		held, herr := holds(reader, login)
		if herr == nil && held != u {
			c.fault(fmt.Sprintf("the quota usage of account %s is %d messages and %d bytes, but its queues hold %d messages and %d bytes", login, u.Messages, u.Bytes, held.Messages, held.Bytes))
		}
	}
	if err != nil {
		c.fault(err.Error())
	}
	var qerr error
	for q := range reader.Queues("", &qerr) {
		if login := q.Name.Login(); login != "" && !q.Name.IsQuarantine() && q.Messages > 0 {
			if u, err := quota.Get(db, login); err == nil && u == (quota.Usage{}) {
				c.fault(fmt.Sprintf("account %s has no quota usage, but queue %s holds %d messages", login, q.Name, q.Messages))
			}
		}
	}
	c.Found = fmt.Sprintf("%d accounts hold mail", accounts)
	v.end(c, false)
	if last := &v.report.Checks[len(v.report.Checks)-1]; !last.Sound {
		last.Do = "safe to start: the account's quota is enforced inaccurately until its queue is empty"
	}
}

// folders compares what customers see in their folders with their mail. Where nobody has any it says nothing.
func (v *verification) folders(db *kv.Store) {
	v.progress("folders", 0)
	c := Check{Name: "folders"}
	accounts, err := folders.Reader{R: db}.Verify(c.fault)
	if err != nil {
		c.fault(err.Error())
	}
	if c.Sound = c.Count == 0; c.Sound && accounts == 0 {
		return
	}
	if c.Found = fmt.Sprintf("%d accounts have folders", accounts); !c.Sound {
		c.Do = "safe to start: no mail is lost, but some may be invisible in IMAP and webmail. " +
			"POP3 and SMTP delivery still include mail that is in no folder"
	}
	v.add(c)
}

func holds(r spool.Reader, login mail.Login) (quota.Usage, error) {
	a, _, aerr := r.Queue(spool.AccountQueue(login))
	m, _, merr := r.Queue(spool.MailboxQueue(login))
	return quota.Usage{Bytes: a.Bytes + m.Bytes, Messages: a.Messages + m.Messages}, errors.Join(aerr, merr)
}
