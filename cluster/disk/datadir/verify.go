package datadir

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"

	"github.com/hashicorp/raft"
)

// Check is the result of one check of a data directory.
type Check struct {
	Name        string   `json:"check"`
	OK          bool     `json:"sound"`
	Warning     bool     `json:"warning,omitempty"` // the check passed, but needs an operator's attention
	BlocksStart bool     `json:"refuses_start"`     // the problem prevents the server from starting
	Summary     string   `json:"found"`
	Advice      string   `json:"do,omitempty"`
	Faults      []string `json:"faults,omitempty"` // at most maxFaults
	FaultCount  int64    `json:"fault_count,omitempty"`
}

// Report is the result of Verify.
type Report struct {
	Dir     string  `json:"directory"`
	Cluster string  `json:"cluster,omitempty"`
	Node    string  `json:"node,omitempty"`
	Applied uint64  `json:"applied,omitempty"` // last log index applied to the state store
	Hash    string  `json:"hash,omitempty"`    // hex hash of the state, equal on replicas with equal Applied; empty if unreadable
	Checks  []Check `json:"checks"`
}

// maxFaults is the number of faults that a Check lists. Further ones are only counted.
const maxFaults = 20

// OK reports whether all checks passed.
func (r *Report) OK() bool {
	for _, c := range r.Checks {
		if !c.OK {
			return false
		}
	}
	return true
}

// BlocksStart reports whether a server would refuse to start.
func (r *Report) BlocksStart() bool {
	for _, c := range r.Checks {
		if c.BlocksStart {
			return true
		}
	}
	return false
}

const (
	adviceRestore    = `a node with peers repairs itself at its next start; otherwise run "bsmtpd spool salvage", or restore the whole data directory from one backup`
	adviceMailLost   = `some mail cannot be delivered, and the server may not start: a node with peers repairs itself; otherwise run "bsmtpd spool salvage", or restore from a backup`
	adviceTrashLost  = `safe to start if these messages were removed because their data was lost: "bsmtpd queue purge ID" deletes them; then verify again`
	adviceExpendable = "safe to start: mail does not depend on these records, and the server drops them when it next reads them; check the disk"
	adviceHarmless   = "safe to start: this is corrected automatically or by the next change, or only wastes disk space"
	adviceReview     = "safe to start: these records are kept but ignored. " +
		"Messages and bounces among them are not delivered, so compare with a backup or notify the senders"
)

// Verify reads and checks all data of a stopped node, without modifying anything. node is the expected node name,
// or empty to accept the name in identity.json. progress may be nil. Problems are listed in the report; an error
// means that the checks could not run.
func Verify(h host.Host, dir, node string, keyring atrest.Keyring, progress func(phase string, done int64)) (*Report, error) {
	return VerifyWith(context.Background(), h, dir, node, keyring, VerifyOptions{Progress: progress})
}

// VerifyOptions configures VerifyWith.
type VerifyOptions struct {
	Progress func(phase string, done int64) // may be nil
	Objects  ObjectOpener                   // if nil, no object is read
}

// VerifyWith is like Verify, but can also read the mail in the object store. ctx limits only that.
func VerifyWith(ctx context.Context, h host.Host, dir, node string, keyring atrest.Keyring, o VerifyOptions) (*Report, error) {
	if o.Progress == nil {
		o.Progress = func(string, int64) {}
	}
	v := &verifier{host: h, report: &Report{Dir: dir}, progress: o.Progress}
	id, fresh, err := LoadIdentity(h, dir, node, false)
	if permErr := host.ExplainPermissionError(h.FS, dir, err); permErr != nil {
		return nil, permErr
	}
	switch {
	case fresh:
		return nil, mail.Failf(mail.NotFound, "there is no data directory %s; specify one with --data", dir)
	case err != nil:
		v.fail("identity", true, err.Error(), "mount its disk, specify the correct directory, or restore it from a backup")
		return v.report, nil
	}
	v.report.Cluster, v.report.Node = id.Cluster, id.Node
	v.pass("identity", fmt.Sprintf("node %s of cluster %s", id.Node, id.Cluster))
	if err := v.unlock(id, keyring); err != nil {
		return nil, err
	}
	if v.keys == nil {
		return v.report, nil
	}
	db, err := OpenState(h.FS, dir, DiscardLogger{}, kv.Options{FS: v.keys.WrapFS(h.FS), ReadOnly: true, MustExist: true})
	if permErr := host.ExplainPermissionError(h.FS, dir, err); permErr != nil {
		return nil, permErr
	}
	if errors.Is(err, syscall.EAGAIN) {
		return nil, mail.Failf(mail.Conflict, "a server is running on %s: stop it first", dir)
	}
	if db != nil {
		defer db.Close()
	}
	v.checkFiles(id, db, err)
	if db != nil {
		v.checkRecords(db)
		v.checkObjects(ctx, body.Reader{R: db}, o.Objects)
	}
	return v.report, nil
}

// verifier holds the state of one run of Verify.
type verifier struct {
	host     host.Host
	keys     *atrest.Keys
	report   *Report
	progress func(string, int64)
	log      *raftlog.CheckResult // nil if the log is entirely unreadable
}

func (v *verifier) add(c Check) { v.report.Checks = append(v.report.Checks, c) }

func (v *verifier) pass(name, summary string) { v.add(Check{Name: name, OK: true, Summary: summary}) }

func (v *verifier) fail(name string, blocksStart bool, summary, advice string) {
	v.add(Check{Name: name, BlocksStart: blocksStart, Summary: summary, Advice: advice})
}

// unlock loads and checks the data keys. It adds no Check for an unencrypted directory.
func (v *verifier) unlock(id Identity, keyring atrest.Keyring) error {
	keyStore, err := Unlock(v.host, v.report.Dir, id, keyring)
	if mail.KindOf(err) == mail.Broken {
		v.fail("data keys", true, err.Error(), adviceRestore)
		return nil
	}
	if err != nil {
		return cmp.Or(host.ExplainPermissionError(v.host.FS, v.report.Dir, err), err)
	}
	v.keys = keyStore.Keys
	if key, has := keyStore.Key(); has && keyStore.IsIntact() {
		v.pass("data keys", "key "+key.Name()+" decrypts both copies")
	} else if has {
		v.add(Check{Name: "data keys", OK: true, Warning: true, Summary: "one of the two copies is missing, damaged or outdated", Advice: "safe to start: the server rewrites it"})
	}
	return nil
}

// checkFiles runs the same checks as a start, with the same messages.
func (v *verifier) checkFiles(id Identity, db *kv.Store, openErr error) {
	dir := v.report.Dir
	var state *machine.Machine
	switch {
	case openErr != nil:
		v.fail("state database", true, openErr.Error(), adviceRestore)
	default:
		var err error
		if state, err = machine.Load(db); err != nil {
			v.fail("state database", true, err.Error(), adviceRestore)
		} else {
			v.report.Applied = state.Applied()
			v.pass("state database", fmt.Sprintf("all files present; applied up to entry %d", state.Applied()))
		}
	}
	v.progress("log", 0)
	snaps := snapshots.NewOffline(v.host.FS, path.Join(dir, SnapshotDir))
	metas, err := snaps.List()
	if err != nil {
		v.fail("snapshots", true, err.Error(), adviceRestore)
	}
	v.checkReceivedSnapshots(snaps)
	log, err := raftlog.Check(v.host.FS, v.keys, path.Join(dir, LogDir), 0, true)
	if err != nil {
		v.fail("log", true, err.Error(), adviceRestore)
		return
	}
	v.log = log
	problems, harmless := log.Problems(snapshots.LastIndex(metas))
	switch {
	case len(problems) > 0:
		v.add(Check{Name: "log", BlocksStart: true, Summary: "accepted mail would be missing", Advice: adviceRestore, Faults: problems, FaultCount: int64(len(problems))})
	case len(harmless) > 0:
		v.add(Check{Name: "log", Summary: "already applied entries are damaged", Advice: "safe to start, but check the disk. Any affected messages are listed below", Faults: harmless, FaultCount: int64(len(harmless))})
	default:
		summary := fmt.Sprintf("entries %d to %d in %d segments", log.First(), log.Last(), log.SegmentCount())
		if rest := log.TornBytes(); rest > 0 {
			summary += fmt.Sprintf("; followed by %d bytes of an incomplete, unacknowledged write, which the next start discards", rest)
		}
		v.pass("log", summary)
	}
	if log.MarkerProblem != "" {
		v.fail("end of the log", false, log.MarkerProblem, "safe to start: the server recreates the file; unless it was removed manually or by an upgrade, compare with a backup first")
	} else {
		v.pass("end of the log", fmt.Sprintf("synced up to entry %d", log.Synced))
	}
	if state == nil {
		return
	}
	v.checkContinuity(id, db, state, metas)
}

// checkReceivedSnapshots warns about complete or partial snapshots from another node that are not yet installed.
func (v *verifier) checkReceivedSnapshots(snaps *snapshots.Store) {
	complete, partial, err := snaps.CountStreams()
	switch {
	case err != nil: // already reported by checkFiles
	case complete > 0:
		v.add(Check{Name: "received rows", OK: true, Warning: true, Summary: "a snapshot from another node is not fully installed", Advice: "safe to start: the server finishes the installation first"})
	case partial > 0:
		v.add(Check{Name: "received rows", OK: true, Warning: true, Summary: "a partially received snapshot", Advice: "safe to start: the server deletes it, and the leader sends it again"})
	}
}

// checkContinuity checks that the log and the state store match.
func (v *verifier) checkContinuity(id Identity, db *kv.Store, state *machine.Machine, metas []*raft.SnapshotMeta) {
	origin, err := LoadOrigin(db)
	if err == nil {
		err = CheckContinuity(v.report.Dir, id.Ready, v.log.Bounds(), state.Applied(), origin, metas)
	}
	first, last, applied := v.log.First(), v.log.Last(), state.Applied()
	switch {
	case err != nil:
		v.fail("log and rows", true, err.Error(), adviceRestore)
	case origin.SupersedesLog(first):
		v.pass("log and rows", fmt.Sprintf("the state up to entry %d came from another node; the next start deletes the older Raft log", applied))
	case last < applied:
		v.pass("log and rows", fmt.Sprintf("the state up to entry %d came from another node or a backup; the Raft log continues after entry %d", applied, max(last, origin.Index)))
	default:
		v.pass("log and rows", fmt.Sprintf("consistent; %d entries remain to be applied", last-applied))
		v.checkReplay(db, state)
	}
}

// checkRecords checks all files and records of the state store.
func (v *verifier) checkRecords(db *kv.Store) {
	v.progress("blocks", 0)
	if err := db.CheckFiles(); err != nil {
		v.reportDamagedBlocks(db, err)
	} else {
		v.pass("blocks", "the checksums of all records are valid")
	}
	c := Check{Name: "mail"}
	lost, onlyTrash := false, true
	reader := spool.Reader{R: v.hidePrefetched(db)}
	if v.log != nil {
		reader.Log = bodystore.New(v.log, v.checkRetained(db), nil)
	}
	totals, err := reader.Verify(func(f spool.Inconsistency) {
		lost = lost || f.Lost
		onlyTrash = onlyTrash && f.OnlyRemoved
		c.addFault(f.Text)
	}, func(records int64) { v.progress("records", records) }, machine.BodyRefs(db))
	if hash, herr := machine.Hash(reader); herr == nil {
		v.report.Hash = hex.EncodeToString(hash[:])
	}
	c.Summary = fmt.Sprintf("%d messages in %d queues, %d bodies, %s", totals.Messages, totals.Queues, totals.Bodies, mail.Size(totals.Bytes))
	if sealed := 0; (catalog.Reader{R: db}).VisitBodyRefs(func(spool.BodyID, int64, string) { sealed++ }) == nil && sealed > 0 {
		c.Summary += fmt.Sprintf("; %d of the bodies are encrypted MailMirror copies", sealed)
	}
	if slices.ContainsFunc(v.report.Checks, func(c Check) bool { return c.Name == "replay" }) {
		c.Summary += fmt.Sprintf("; all counts stop at entry %d, and newer mail and accounts are still in the log", v.report.Applied)
	}
	if err != nil {
		lost, onlyTrash = true, false
		for text := range strings.SplitSeq(err.Error(), "\n") {
			c.addFault(text)
		}
	}
	if lost && onlyTrash {
		c.Advice = adviceTrashLost
	}
	v.finishCheck(c, lost)
	v.checkUndecodable(reader)
	v.checkDirectory(db)
	v.checkQuota(db, reader)
	v.checkFolders(db)
}

// hidePrefetched returns the state without the bodies that were fetched for a snapshot, and reports them.
func (v *verifier) hidePrefetched(db *kv.Store) kv.Reader {
	if _, found, _ := prefetch.Load(db); found {
		v.add(Check{Name: "fetched bodies", OK: true, Warning: true, Summary: "this node was copying message bodies from another node; they are not checked",
			Advice: "safe to start: the server continues to catch up"})
	}
	state, _ := prefetch.Hide(db) // an error hides nothing, and the other checks report the damage
	return state
}

// reportDamagedBlocks reports which records the damaged blocks may hold.
func (v *verifier) reportDamagedBlocks(db *kv.Store, firstErr error) {
	c := Check{Name: "blocks", Summary: firstErr.Error(), Advice: adviceMailLost}
	gaps, _ := db.Gaps() // if this fails, only firstErr is reported
	expendable := len(gaps) > 0
	for _, gap := range gaps {
		e, ok := machine.ExpendableIn(gap.Range)
		expendable = expendable && ok
		c.addFault(fmt.Sprintf("%s: records from %q to %q: %s", gap.File, gap.From, gap.To, cmp.Or(e.Name, strings.Join(machine.RecordKindsIn(gap.Range), ", "), "indexes")))
	}
	if expendable {
		c.Advice = adviceExpendable
	}
	v.add(c)
}

// checkRetained checks and returns the retained segments.
func (v *verifier) checkRetained(db *kv.Store) *bodystore.Retained {
	s, err := bodystore.OpenRetained(v.host.FS, v.keys, path.Join(v.report.Dir, RetainedDir), db)
	files, bytes := s.Size()
	switch {
	case err != nil:
		v.fail("kept files", true, err.Error(), adviceRestore)
	case files > 0:
		v.pass("kept files", fmt.Sprintf("%d retained Raft log segments with queued mail, %s", files, mail.Size(bytes)))
	}
	return s
}

func (c *Check) addFault(text string) {
	if c.FaultCount++; c.FaultCount <= maxFaults {
		c.Faults = append(c.Faults, text)
	}
}

func (v *verifier) finishCheck(c Check, lost bool) {
	c.OK = c.FaultCount == 0
	switch {
	case c.Advice != "":
	case lost:
		c.Advice = adviceMailLost
	case !c.OK:
		c.Advice = adviceHarmless
	}
	v.add(c)
}

// checkUndecodable reports the undecodable records that the server has set aside.
func (v *verifier) checkUndecodable(reader spool.Reader) {
	c := Check{Name: "rows set aside"}
	var err error
	for a := range reader.DamagedRecords("", &err) {
		c.addFault(fmt.Sprintf("%s: %s", mail.Time(a.At).Std().Format(time.RFC3339), a.Reason))
	}
	c.Summary = "none"
	if c.FaultCount > 0 {
		c.Summary = fmt.Sprintf("%d records cannot be decoded", c.FaultCount)
	}
	c.OK = err == nil
	if err != nil {
		c.addFault(err.Error())
		c.Advice = adviceMailLost
	} else if c.FaultCount > 0 {
		c.Warning, c.Advice = true, adviceReview
	}
	v.add(c)
}

func (v *verifier) checkDirectory(db *kv.Store) {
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
	mailboxes, merr := r.CheckMailboxes(c.addFault)
	for _, err := range []error{aerr, derr, merr} {
		if err != nil {
			c.addFault(err.Error())
		}
	}
	c.Summary = fmt.Sprintf("%d accounts, %d domains", accounts, domains)
	if mailboxes > 0 {
		c.Summary += fmt.Sprintf(", %d mailboxes", mailboxes)
	}
	v.finishCheck(c, c.FaultCount > 0)
}

// checkQuota compares each account's quota usage with the totals of its queues. checkRecords has already compared
// those totals with the messages.
func (v *verifier) checkQuota(db *kv.Store, reader spool.Reader) {
	c := Check{Name: "quota"}
	var err error
	accounts := int64(0)
	for login, u := range (quota.Reader{R: db}).All(&err) {
		accounts++
		if accounts%1000 == 0 {
			v.progress("quota", accounts)
		}
		actual, herr := queuedUsage(reader, login)
		if herr == nil && actual != u {
			c.addFault(fmt.Sprintf("the quota usage of account %s is %d messages and %d bytes, but its queues hold %d messages and %d bytes", login, u.Messages, u.Bytes, actual.Messages, actual.Bytes))
		}
	}
	if err != nil {
		c.addFault(err.Error())
	}
	var qerr error
	for q := range reader.Queues("", &qerr) {
		if login := q.Name.Login(); login != "" && !q.Name.IsQuarantine() && q.Messages > 0 {
			if u, err := quota.Get(db, login); err == nil && u == (quota.Usage{}) {
				c.addFault(fmt.Sprintf("account %s has no quota usage, but queue %s holds %d messages", login, q.Name, q.Messages))
			}
		}
	}
	c.Summary = fmt.Sprintf("%d accounts hold mail", accounts)
	v.finishCheck(c, false)
	if last := &v.report.Checks[len(v.report.Checks)-1]; !last.OK {
		last.Advice = "safe to start: the account's quota is enforced inaccurately until its queue is empty"
	}
}

// checkFolders compares the mailbox folders with the stored mail. It adds no Check if no account has folders.
func (v *verifier) checkFolders(db *kv.Store) {
	v.progress("folders", 0)
	c := Check{Name: "folders"}
	accounts, err := folders.Reader{R: db}.Verify(c.addFault)
	if err != nil {
		c.addFault(err.Error())
	}
	if c.OK = c.FaultCount == 0; c.OK && accounts == 0 {
		return
	}
	if c.Summary = fmt.Sprintf("%d accounts have folders", accounts); !c.OK {
		c.Advice = "safe to start: no mail is lost, but some may be invisible in IMAP and webmail. " +
			"POP3 and SMTP delivery still include mail that is in no folder"
	}
	v.add(c)
}

func queuedUsage(r spool.Reader, login mail.Login) (quota.Usage, error) {
	a, _, aerr := r.Queue(spool.AccountQueue(login))
	m, _, merr := r.Queue(spool.MailboxQueue(login))
	return quota.Usage{Bytes: a.Bytes + m.Bytes, Messages: a.Messages + m.Messages}, errors.Join(aerr, merr)
}
