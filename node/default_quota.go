package node

import (
	"fmt"
	"strings"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/quota"
)

// This file reports what a change of the quota section of the configuration does to existing accounts.

// maxNamedFull limits the accounts that the warning about a lowered default quota names.
const maxNamedFull = 5

// filledAccounts holds the accounts that were full when this node last lowered a default quota.
type filledAccounts struct {
	logins atomic.Pointer[[]mail.Login]
}

// settingsChanged implements cluster.Options.OnSettings. It records and logs the accounts that a lower default leaves full.
func (n *Node) settingsChanged(old, current machine.Settings, dir directory.Reader) {
	limits := current.Limits
	if limits.Quota >= old.Limits.Quota && limits.QuotaFiltered >= old.Limits.QuotaFiltered {
		return
	}
	var logins []mail.Login
	var err error
	for login, usage := range (quota.Reader{R: dir.R}).All(&err) {
		if usage.Bytes >= min(limits.Quota, limits.QuotaFiltered) && exceedsDefaultQuota(dir, limits, login) {
			logins = append(logins, login)
		}
	}
	if err != nil {
		n.log.Warn("cannot check all accounts against the lowered default quota", "error", err)
	}
	n.filled.logins.Store(&logins)
	if len(logins) > 0 {
		n.log.Warn("accounts are over the lowered default quota, and accept no new mail", "count", len(logins), "accounts", listFull(logins))
	}
}

// exceedsDefaultQuota reports whether an account has no quota of its own and is full. An unreadable account is not.
func exceedsDefaultQuota(dir directory.Reader, limits directory.Limits, login mail.Login) bool {
	a, _ := dir.Account(login)
	if a == nil || a.Quota != 0 || dir.IsFrozen(login) {
		return false
	}
	usage, _ := quota.Get(dir.R, login)
	return usage.Bytes >= limits.QuotaOf(a)
}

// stillFull returns up to limit of the accounts that are still full, and forgets the others that it passes.
func (f *filledAccounts) stillFull(c *cluster.Node, limit int) (full []mail.Login) {
	recorded := f.logins.Load()
	if recorded == nil {
		return nil
	}
	limits := c.Settings().Limits
	rest := *recorded
	for ; len(rest) > 0 && len(full) < limit; rest = rest[1:] {
		if exceedsDefaultQuota(c.Directory(), limits, rest[0]) {
			full = append(full, rest[0])
		}
	}
	if len(full)+len(rest) < len(*recorded) {
		f.logins.CompareAndSwap(recorded, new(append(full[:len(full):len(full)], rest...)))
	}
	return full
}

// listFull names the first maxNamedFull accounts.
func listFull(logins []mail.Login) string {
	var names []string
	for _, login := range logins[:min(len(logins), maxNamedFull)] {
		names = append(names, string(login))
	}
	if len(logins) > maxNamedFull {
		return strings.Join(names, ", ") + " and others"
	}
	return strings.Join(names, ", ")
}

// quotaWarnings reports the accounts that a lowered default has filled, and a setting that waits for an upgrade.
func (n *Node) quotaWarnings() (out wire.Warnings) {
	if full := n.filled.stillFull(n.cluster, maxNamedFull+1); len(full) > 0 {
		text := fmt.Sprintf("accounts are over the lowered default quota, and accept no new mail: %s; "+
			"raise the default again, or run: bsmtpd account set LOGIN --quota SIZE", listFull(full))
		out.AddDetailed(wire.TopicQuota, text, wire.WarningDetail{Cause: wire.WarningOverQuota})
	}
	c := n.appliedConfig.Load()
	if c == nil || !c.Quota.Limits().DeferWhenFull {
		return out
	}
	if protocol, _ := n.cluster.CommonProtocol(); protocol < directory.WhenFullVersion {
		out.Add(wire.TopicConfig, "quota.when_full has no effect until the upgrade is finalized, so full accounts still reject mail; "+
			`once all nodes are upgraded, run "bsmtpd cluster finalize", after which you cannot roll back`)
	}
	return out
}
