package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Each node reconciles its own key secrets with the replicated state and its clock. This needs no leader, so an
// attacker cannot preserve an hourly key by denying the cluster a quorum.

const (
	reconcileInterval = time.Minute
	startupTimeout    = 2 * time.Second // how long startup waits for secrets from other nodes

	// orphanGracePeriod is how long a secret that no record refers to is kept. After that, no command in flight can
	// still refer to it.
	orphanGracePeriod = time.Hour

	// unconfirmedWarningDelay is the time after a key's revocation before the operator is warned about nodes that
	// have not confirmed its destruction.
	unconfirmedWarningDelay = time.Minute
)

// reconcilerState is the state kept between reconciliation passes.
type reconcilerState struct {
	orphans map[catalog.KeyID]mail.Time // when each unreferenced secret was first seen
	pending bool                        // another pass is needed

	// The inputs of the last pass. While they are unchanged, there is no new work.
	version uint64
	hour    catalog.Hour
	secrets *map[catalog.KeyID]keySecret
}

// Wake signals that a mirror has changed. It does not block.
func (s *Service) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// ReconcileAtStartup destroys the keys that were revoked or expired while the node was down. It is called once the
// node's state is up to date, before the node starts serving.
func (s *Service) ReconcileAtStartup(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startupTimeout)
	defer cancel()
	s.reconcile(ctx)
}

// Run reconciles key secrets and runs resend jobs until ctx is done. The caller closes started after
// ReconcileAtStartup.
func (s *Service) Run(ctx context.Context, started <-chan struct{}) error {
	if !s.awaitStartup(ctx, started) {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case j := <-s.jobs:
				wg.Go(func() { j.run(ctx) })
			}
		}
	})
	for state := &s.reconciler; ; {
		now := s.Cluster.Now()
		t := time.NewTimer(min(reconcileInterval, catalog.FirstLiveHour(now).Start().Sub(now)))
		select {
		case <-ctx.Done():
			t.Stop()
			return nil
		case <-s.wake:
			t.Stop()
			state.pending = true
		case <-t.C:
		}
		if state.pending || state.version != s.Cluster.DirectoryVersion() || state.hour != catalog.FirstLiveHour(s.Cluster.Now()) || state.secrets != s.secrets.byID.Load() {
			s.reconcile(ctx)
		}
	}
}

// awaitStartup waits until started is closed, and returns false if ctx is done first. Meanwhile it destroys expired
// hourly keys, because the node may never reach a quorum.
func (s *Service) awaitStartup(ctx context.Context, started <-chan struct{}) bool {
	t := time.NewTicker(reconcileInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-started:
			return true
		case <-t.C:
		}
		first := catalog.FirstLiveHour(s.Cluster.Now())
		err := s.secrets.update(func(secrets map[catalog.KeyID]keySecret) {
			for id, secret := range secrets {
				secrets[id] = secret.advanceTo(first)
			}
		})
		if err != nil {
			s.Log.Error("mirror key maintenance failed; copies may remain readable past their retention period", "error", err)
		}
	}
}

// Warnings returns the mirror problems that need an operator's attention.
func (s *Service) Warnings() (warnings []string) {
	if w := s.warnings.Load(); w != nil {
		warnings = slices.Clone(*w)
	}
	return warnings
}

// AffectedDomains returns all domains that Warnings names or counts.
func (s *Service) AffectedDomains() []mail.Domain {
	if domains := s.affected.Load(); domains != nil {
		return *domains
	}
	return nil
}

func (s *Service) reconcile(ctx context.Context) {
	state := &s.reconciler
	state.version, state.hour, state.secrets = s.Cluster.DirectoryVersion(), catalog.FirstLiveHour(s.Cluster.Now()), s.secrets.byID.Load()
	appliedTime := s.Cluster.AppliedTime()
	var readErr error
	live := map[catalog.KeyID]mail.Domain{}
	for m := range s.Catalog().Mirrors("", nil, &readErr) {
		live[m.Key.ID] = m.Domain
	}
	for m := range s.Catalog().RetainedMirrors(&readErr) {
		live[m.Key.ID] = m.Domain
	}
	revoked := slices.Collect(s.Catalog().RevokedKeys("", &readErr)) // read last, so that a key revoked meanwhile is in both sets
	for _, key := range revoked {
		delete(live, key.Ref.Key)
	}
	if readErr != nil { // an unreadable mirror's key must not be deleted as an orphan
		appliedTime = 0
	}
	var warnings []string
	err := s.destroySecrets(live, revoked, appliedTime)
	if err == nil {
		s.confirmDestroyed(ctx, revoked)
	}
	missing, fetchErr := s.fetchMissing(ctx, live)
	if err = errors.Join(err, fetchErr, readErr); err != nil {
		warnings = append(warnings, fmt.Sprintf("mirror key maintenance failed, so copies may remain readable past their retention period: %v", err))
	}
	if len(missing) > 0 {
		warnings = append(warnings, fmt.Sprintf("no reachable node has the key for %s, so no copies are being made; "+
			"start any nodes that are down, or after a restore set a new password for each mirror (bsmtpd mirror list)", describeMirrors(missing)))
	}
	unconfirmed, affected := s.unconfirmedWarnings(revoked)
	warnings, affected = append(warnings, unconfirmed...), append(affected, missing...)
	slices.Sort(affected)
	affected = slices.Compact(affected)
	s.affected.Store(&affected)
	s.warnings.Store(&warnings)
	state.pending = len(warnings)+len(revoked)+len(state.orphans) > 0
}

// destroySecrets deletes the secrets of revoked and orphaned keys, and advances the others past the expired hours.
// live and revoked must reflect the state as of appliedTime or later.
func (s *Service) destroySecrets(live map[catalog.KeyID]mail.Domain, revoked []catalog.RevokedKey, appliedTime mail.Time) error {
	state, now := &s.reconciler, s.Cluster.Now()
	orphans := map[catalog.KeyID]mail.Time{}
	defer func() { state.orphans = orphans }()
	return s.secrets.update(func(secrets map[catalog.KeyID]keySecret) {
		for _, key := range revoked {
			delete(secrets, key.Ref.Key)
		}
		for id, secret := range secrets {
			secrets[id] = secret.advanceTo(state.hour)
			if _, referenced := live[id]; referenced {
				continue
			}
			if orphans[id] = state.orphans[id]; orphans[id] == 0 {
				orphans[id] = now
			}
			if appliedTime.Sub(orphans[id]) > orphanGracePeriod {
				delete(secrets, id)
			}
		}
	})
}

// confirmDestroyed records in the cluster that this node has destroyed the revoked keys. After a failure, the next
// pass retries.
func (s *Service) confirmDestroyed(ctx context.Context, revoked []catalog.RevokedKey) {
	var keys []catalog.KeyRef
	for _, key := range revoked {
		if !slices.Contains(key.ConfirmedBy, s.Node) {
			keys = append(keys, key.Ref)
		}
	}
	for batch := range slices.Chunk(keys, catalog.MaxBatch) {
		callCtx, cancel := context.WithTimeout(ctx, rpcTimeout)
		err := command.Do(callCtx, s.Cluster, catalog.ConfirmDestroyed{Node: s.Node, Keys: batch})
		if cancel(); err != nil {
			s.Log.Info("mirror keys destroyed locally; will confirm to the cluster later", "error", err)
			return
		}
	}
}

// fetchMissing requests the secrets that this node lacks or has advanced too far. It returns the domains whose
// secret is still missing.
func (s *Service) fetchMissing(ctx context.Context, live map[catalog.KeyID]mail.Domain) (missing []mail.Domain, err error) {
	var want []catalog.KeyID
	for id := range live {
		if secret, ok := s.secrets.get(id); !ok || secret.Hour > s.reconciler.hour {
			want = append(want, id)
		}
	}
	for batch := range slices.Chunk(want, maxRPCSecrets) {
		err = errors.Join(err, s.fetchSecrets(ctx, batch))
	}
	for _, id := range want {
		if !s.HasSecret(id) {
			missing = append(missing, live[id])
		}
	}
	return missing, err
}

// unconfirmedWarnings returns a warning for each other node that is late in confirming the destruction of a key,
// and the domains of those keys.
func (s *Service) unconfirmedWarnings(revoked []catalog.RevokedKey) (warnings []string, domains []mail.Domain) {
	nodes, domainsByNode := s.Nodes(), map[string][]mail.Domain{}
	for _, key := range revoked {
		if s.Cluster.Now().Sub(key.At) < unconfirmedWarningDelay {
			continue
		}
		for _, node := range key.UnconfirmedNodes(nodes) {
			if node != s.Node { // this node has just tried to confirm
				domainsByNode[node] = append(domainsByNode[node], key.Domain)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(domainsByNode)) {
		warnings = append(warnings, fmt.Sprintf("node %s has not confirmed destroying the old key for %s; start the node, or wipe its disk and remove it from the cluster", node, describeMirrors(domainsByNode[node])))
		domains = append(domains, domainsByNode[node]...)
	}
	return warnings, domains
}

// describeMirrors names the mirrors of up to three domains, and counts the rest, for a warning.
func describeMirrors(domains []mail.Domain) string {
	const maxNames = 3
	domains = slices.Compact(slices.Sorted(slices.Values(domains)))
	var names []string
	for _, domain := range domains[:min(maxNames, len(domains))] {
		names = append(names, string(domain))
	}
	switch list := strings.Join(names, ", "); {
	case len(domains) == 1:
		return "the mirror of " + list
	case len(domains) > maxNames:
		return fmt.Sprintf("the mirrors of %s and %d more", list, len(domains)-maxNames)
	default:
		return "the mirrors of " + list
	}
}

// Expire deletes the copies that have expired or whose key is revoked. It is called during housekeeping.
func (s *Service) Expire(ctx context.Context) error {
	for {
		c, err := s.Catalog().NextExpire(s.Cluster.Now(), s.Nodes())
		if err != nil || c == nil {
			return err
		}
		if n, err := command.Propose(ctx, s.Cluster, *c); err != nil || n < catalog.MaxBatch {
			return err
		}
	}
}
