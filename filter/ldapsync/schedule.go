package ldapsync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/mail"
)

// Timing of the syncs that no user requests. A gap runs from the start of one sync to the start of the next.
const (
	scanInterval = 5 * time.Second
	minGap       = time.Minute
	gapPerWork   = 10               // a gap is at least this many times the duration of the last sync
	retryGap     = 15 * time.Minute // replaces a longer interval after a failure
	bindGap      = time.Hour        // after a rejected password, so that the directory does not lock the user out

	refreshWait  = 5 * time.Second // how long after the start of a sync RCPT waits for it
	maxListAge   = time.Hour       // an older list rejects no recipient
	offlineGrace = 24 * time.Hour  // how long an offline customer causes no warning

	maxWarningDomains = 5
)

// earliest returns the time before which only a user can start the next sync.
func earliest(status sources.Status) mail.Time {
	switch {
	case status.Started == 0:
		return 0
	case status.Problem == sources.BadBind:
		return status.Started.Add(bindGap)
	case status.Finished != 0: // a failed sync may have loaded the directory as much as a successful one
		return status.Started.Add(max(minGap, gapPerWork*status.Finished.Sub(status.Started)))
	}
	return status.Started.Add(minGap)
}

// credential identifies a bind password. A customer usually has the same one for all their domains.
type credential struct {
	login    mail.Login
	server   sources.Server
	password credentials.Cleartext
}

func credentialOf(src *sources.Source) credential {
	return credential{src.Key.Login, src.Settings.Server, src.Settings.Password}
}

// rejectedBinds holds the passwords that were rejected within bindGap. No other domain tries them automatically,
// because the directory counts the failures of all domains toward one lockout.
type rejectedBinds map[credential]bool

func (r rejectedBinds) add(src *sources.Source, now mail.Time) {
	if src.Status.Problem == sources.BadBind && now < earliest(src.Status) {
		r[credentialOf(src)] = true
	}
}

func (r rejectedBinds) blocks(src *sources.Source) bool {
	return src.Status.Started != 0 && r[credentialOf(src)]
}

// isDue reports whether a source is to be synced now. lastLogin is the start of the account's newest online session.
func isDue(src *sources.Source, lastLogin, now mail.Time) bool {
	status, interval := src.Status, src.Settings.Interval
	loggedIn := lastLogin > status.Started
	switch {
	case status.IsRunning(now):
		return false
	case status.Finished == 0: // new settings, or the sync's node has stopped
		return true
	case status.Problem == sources.Offline && loggedIn: // the last sync made no connection
		return true
	case status.Problem != "":
		interval = min(interval, retryGap)
	}
	return now >= earliest(status) && (loggedIn || now >= status.Started.Add(interval))
}

// SetLeader sets whether this node starts the scheduled syncs.
func (s *Syncer) SetLeader(isLeader bool) {
	s.isLeader.Store(isLeader)
	s.requestScan()
}

func (s *Syncer) requestScan() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run starts the syncs that are due until ctx is done. It then interrupts the running ones and waits for them.
func (s *Syncer) Run(ctx context.Context) error {
	ticker := time.NewTicker(scanInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		if err := s.scan(); err != nil {
			s.deps.Log.Error("cannot read the LDAP sources", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
		case <-s.wake:
		}
	}
	s.mu.Lock() // no sync can start after this
	s.cancel()
	s.mu.Unlock()
	s.wg.Wait()
	return nil
}

// scan starts the syncs that are due, the longest-waiting first, and notes the failing sources.
func (s *Syncer) scan() (err error) {
	if !s.isLeader.Load() {
		s.failing.Store(nil)
		return nil
	}
	var due []*sources.Source
	var failing []mail.Domain
	now, rejected := s.deps.Now(), rejectedBinds{}
	for src := range s.deps.Sources.Sources("", &err) {
		if s.deps.Directory.IsFrozen(src.Key.Login) {
			continue
		}
		rejected.add(&src, now)
		if isFailing(src.Status, now) {
			failing = append(failing, src.Key.Domain)
		}
		presence, _ := s.presence(src.Key.Login) // without it, the schedule still applies
		if isDue(&src, lastLogin(presence), now) {
			due = append(due, &src)
		}
	}
	s.failing.Store(&failing)
	slices.SortFunc(due, func(a, b *sources.Source) int { return cmp.Compare(a.Status.Started, b.Status.Started) })
	for _, src := range slices.DeleteFunc(due, rejected.blocks) {
		s.start(src, sources.Finish{By: sources.Actor})
	}
	return err
}

func isFailing(status sources.Status, now mail.Time) bool {
	return status.Problem != "" && (status.Problem != sources.Offline || now >= status.Succeeded.Add(offlineGrace))
}

// AffectedDomains returns all domains that the leader's Warnings names or counts. It works on any node, and ignores
// read errors, which the leader logs.
func (s *Syncer) AffectedDomains() (domains []mail.Domain) {
	now := s.deps.Now()
	for src := range s.deps.Sources.Sources("", new(error)) {
		if isFailing(src.Status, now) && !s.deps.Directory.IsFrozen(src.Key.Login) {
			domains = append(domains, src.Key.Domain)
		}
	}
	return domains
}

func lastLogin(p directory.Presence) (at mail.Time) {
	for _, session := range p.Sessions {
		if session.IsOnline() {
			at = max(at, session.Started)
		}
	}
	return at
}

func (s *Syncer) failingDomains() []mail.Domain {
	if failing := s.failing.Load(); failing != nil {
		return *failing
	}
	return nil
}

// Warnings returns a status warning that names the domains whose last sync failed.
func (s *Syncer) Warnings() []string {
	failing := s.failingDomains()
	if len(failing) == 0 {
		return nil
	}
	var names []string
	for _, domain := range failing[:min(len(failing), maxWarningDomains)] {
		names = append(names, string(domain))
	}
	if more := len(failing) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return []string{fmt.Sprintf("the LDAP sync failed for %s, so the previous recipient list is kept; for the reason, run: bsmtpd recipients ldap show %s", strings.Join(names, ", "), names[0])}
}

// NextSync returns the lowest start time that a sync can have if it has not started yet. It is derived from the
// replicated state, so comparing it with a later sync does not depend on this node's clock.
func (s *Syncer) NextSync(login mail.Login, domain mail.Domain) (mail.Time, error) {
	src, err := s.deps.Sources.Source(sources.Key{Login: login, Domain: domain})
	if src == nil {
		return 0, err
	}
	return max(src.Status.Started, src.Status.Succeeded) + 1, nil
}

// IsCurrent reports whether a domain's recipient list comes from a sync that started at or after since, and within
// maxListAge. A later failure or change of the settings outdates the list. A list that is not synced is always current.
func (s *Syncer) IsCurrent(login mail.Login, domain mail.Domain, since mail.Time) (bool, error) {
	src, err := s.deps.Sources.Source(sources.Key{Login: login, Domain: domain})
	if src == nil {
		return true, err
	}
	status := src.Status
	return status.Problem == "" && !status.Reconfigured && status.Succeeded >= since && s.deps.Now() < status.Succeeded.Add(maxListAge), nil
}

// LastSync returns the start of a domain's last successful sync, or 0 if there was none.
func (s *Syncer) LastSync(login mail.Login, domain mail.Domain) (mail.Time, error) {
	src, err := s.deps.Sources.Source(sources.Key{Login: login, Domain: domain})
	if src == nil {
		return 0, err
	}
	return src.Status.Succeeded, nil
}

// Refresh syncs a domain's recipient list if the rate limit allows it. It waits for the outcome only during the first
// seconds of a sync, so that a stalled directory does not hold every SMTP session.
func (s *Syncer) Refresh(ctx context.Context, login mail.Login, domain mail.Domain) {
	k := sources.Key{Login: login, Domain: domain}
	s.mu.Lock()
	j := s.running[k]
	s.mu.Unlock()
	if src, _ := s.deps.Sources.Source(k); j == nil && src != nil && s.mayRefresh(src) {
		j, _ = s.start(src, sources.Finish{By: sources.Actor})
	}
	if j == nil {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, j.started.Add(refreshWait))
	defer cancel()
	select {
	case <-j.done:
	case <-ctx.Done():
	}
}

// mayRefresh reports whether inbound mail may start a sync now.
func (s *Syncer) mayRefresh(src *sources.Source) bool {
	now, rejected := s.deps.Now(), rejectedBinds{}
	if src.Status.IsRunning(now) || now < earliest(src.Status) || s.deps.Directory.IsFrozen(src.Key.Login) {
		return false
	}
	var err error
	for other := range s.deps.Sources.Sources(src.Key.Login, &err) {
		rejected.add(&other, now)
	}
	return err == nil && !rejected.blocks(src)
}
