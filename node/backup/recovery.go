package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/atrest"
)

// maxClockSkew is how far in the future the time of a backup can be and still be trusted.
const maxClockSkew = 5 * time.Minute

// knowledge is what a node knows about the cluster's backups. Its methods answer what could be restored if all nodes
// were lost. Its slices are replaced, never modified.
type knowledge struct {
	now       time.Time
	node      string
	clustered bool
	setting   string         // backup.repo
	keys      atrest.Keyring // as the key source last supplied them
	activeKey string         // the name of the key for new backups; empty if they are not encrypted

	hasObjects bool // some mail is in an object store

	catalog []entry
	listed  []entry      // the last listing of the configured repository
	peers   []peerStatus // the nodes that answered the last query
	silent  []entry      // the backups that the other nodes reported before they stopped answering
}

// setPeers replaces k.peers, and keeps the last report of each node that is no longer among them.
func (k *knowledge) setPeers(peers []peerStatus) {
	silent := slices.Clone(k.silent)
	for _, peer := range k.peers {
		for _, b := range peer.backups() {
			silent = append(silent, entry{KnownBackup: b})
		}
	}
	k.peers, k.silent = peers, slices.DeleteFunc(silent, func(e entry) bool {
		return slices.ContainsFunc(peers, func(p peerStatus) bool { return p.Node == e.Node })
	})
}

// newestFirst orders backups by time. A repository's backup from a clock that was ahead has an unknown age, so it comes
// last. The other backups have cluster times, which never go backwards.
func (k knowledge) newestFirst(a, b wire.KnownBackup) int {
	at := func(b wire.KnownBackup) time.Time {
		if b.ID != "" && b.At.After(k.now.Add(maxClockSkew)) {
			return time.Time{}
		}
		return b.At
	}
	return cmp.Or(at(b).Compare(at(a)), b.At.Compare(a.At))
}

// local returns the backups that this node must judge by itself, newest first.
func (k knowledge) local() []entry {
	all := slices.Clone(k.listed)
	for _, e := range slices.Concat(k.catalog, k.silent) {
		if indexOf(all, e.ID) < 0 {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b entry) int { return k.newestFirst(a.KnownBackup, b.KnownBackup) })
	return all
}

// judged returns the local backups for which include is true, with their problems and advice.
func (k knowledge) judged(include func(node string) bool) (out []wire.KnownBackup) {
	for _, e := range k.local() {
		if include(e.Node) {
			out = append(out, k.judge(e.KnownBackup))
		}
	}
	return out
}

// judge returns b with its problem and advice.
func (k knowledge) judge(b wire.KnownBackup) wire.KnownBackup {
	if b.Problem == "" && b.Key != "" && !k.keys.Has(b.Key) {
		b.Cause = wire.BackupNeedsKey
		b.Problem = fmt.Sprintf("it needs key %s, which node.encryption does not supply", b.Key)
	}
	if b.Problem != "" {
		b.Advice = k.advice(b)
	}
	return b
}

// advice says how to get a restorable backup in place of e.
func (k knowledge) advice(e wire.KnownBackup) string {
	run := `run "bsmtpd backup create"`
	if k.setting == "" {
		run = `run "bsmtpd backup create --repo DIR"`
	}
	switch {
	case k.activeKey == "" || k.keys.Has(k.activeKey):
	case k.keys.ShouldEncrypt(): // a new backup would need the missing key too
		run = `run "bsmtpd key rotate"`
	default:
		return "make node.encryption supply key " + k.activeKey + " again"
	}
	if k.clustered {
		run += " on node " + k.node
	}
	switch cause := e.ProblemCause(); {
	case cause == wire.BackupLacksMail && k.hasObjects: // a backup does not mark the objects that it cannot read
		return `run "bsmtpd objects repair"; if that mail has been repaired or removed, ` + run
	case cause == wire.BackupLacksMail:
		return "if that mail has been repaired or removed, " + run
	case cause == wire.BackupUnreadable:
		return "if that is fixed, " + run
	}
	return run
}

// own returns the state of the backups that this node has made, for the other nodes.
func (k knowledge) own() wire.Recovery {
	return k.summarize(k.judged(func(node string) bool { return node == k.node }))
}

// recovery returns the state of all backups. A backup is judged by the node that made it if possible, because keys and
// repositories can differ between nodes. recorded is the last backup in the cluster state, or nil. It counts only if
// nothing else is known of its node's backups.
func (k knowledge) recovery(recorded *wire.KnownBackup) wire.Recovery {
	var all []wire.KnownBackup
	reported := map[string]bool{}
	for _, peer := range k.peers {
		for _, b := range peer.backups() {
			all, reported[peer.Node] = append(all, b), true
		}
	}
	all = append(all, k.judged(func(node string) bool { return !reported[node] })...)
	if recorded != nil && !slices.ContainsFunc(all, func(b wire.KnownBackup) bool { return b.Node == recorded.Node }) {
		all = append(all, k.judge(*recorded))
	}
	return k.summarize(all)
}

func (k knowledge) summarize(backups []wire.KnownBackup) (r wire.Recovery) {
	slices.SortStableFunc(backups, k.newestFirst)
	if len(backups) > 0 && backups[0].Problem != "" {
		r.Unusable = &backups[0]
	}
	if i := slices.IndexFunc(backups, func(b wire.KnownBackup) bool { return b.Problem == "" }); i >= 0 {
		r.Restorable = &backups[i]
	}
	return r
}

// needsBackupForKey reports whether the configured repository lacks a backup with the active key because that key has
// changed: since this node's last backup there, or since it started with initialKey. Other nodes' backups alone do not
// show a change, because nodes can have different keys.
func (k knowledge) needsBackupForKey(initialKey string) bool {
	if k.setting == "" {
		return false
	}
	for _, e := range k.local() {
		if e.Setting == k.setting && (e.Key == k.activeKey || e.Node == k.node) {
			return e.Key != k.activeKey
		}
	}
	return k.activeKey != initialKey
}

// recoveryWarnings returns a warning if the newest backup cannot be restored.
func recoveryWarnings(r wire.Recovery) []string {
	if r.Unusable == nil {
		return nil
	}
	fallback := "no other backup can be restored in full"
	if r.Restorable != nil {
		fallback = "the newest that can be restored is " + r.Restorable.String()
	}
	return []string{fmt.Sprintf("%s cannot be restored in full, because %s; %s; %s", r.Unusable, r.Unusable.Problem, fallback, r.Unusable.Advice)}
}
