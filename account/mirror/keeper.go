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

// Each node brings its own parts into line with the rows and with its clock. It needs no leader for that:
// nobody can keep an hour's key alive by keeping the cluster from deciding.

const (
	lookEvery = time.Minute
	startTime = 2 * time.Second // a start waits so long for parts of other nodes

	// strayTime after a part that no row names was first seen, no command can name it any more.
	strayTime = time.Hour

	// silentTime after a key was doomed, the operator hears of nodes that have not confirmed.
	silentTime = time.Minute
)

// keeper is what one look leaves to the next.
type keeper struct {
	strays  map[catalog.KeyID]mail.Time // since when
	pending bool                        // something is to be done again

	// Nothing else can have changed while these are the same.
	version uint64
	hour    catalog.Hour
	parts   *map[catalog.KeyID]part
}

// Wake says that a mirror was changed. It does not block.
func (d *Desk) Wake() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// Begin destroys what was doomed or has ended while the node was away. It is called before the node serves,
// when its rows are up to date.
func (d *Desk) Begin(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	d.look(ctx)
}

// Run looks after the parts, and sends what was asked for, until ctx ends. begun is closed after Begin.
func (d *Desk) Run(ctx context.Context, begun <-chan struct{}) error {
	if !d.await(ctx, begun) {
		return nil
	}
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case j := <-d.jobs:
				work.Go(func() { j.run(ctx) })
			}
		}
	})
	for k := &d.keeper; ; {
		now := d.Cluster.Now()
		t := time.NewTimer(min(lookEvery, catalog.FirstHour(now).Begins().Sub(now)))
		select {
		case <-ctx.Done():
			t.Stop()
			return nil
		case <-d.wake:
			t.Stop()
			k.pending = true
		case <-t.C:
		}
		if k.pending || k.version != d.Cluster.DirectoryVersion() || k.hour != catalog.FirstHour(d.Cluster.Now()) || k.parts != d.parts.all.Load() {
			d.look(ctx)
		}
	}
}

// await destroys the hours that are over while a node waits for a majority, which may never come.
func (d *Desk) await(ctx context.Context, begun <-chan struct{}) bool {
	t := time.NewTicker(lookEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-begun:
			return true
		case <-t.C:
		}
		first := catalog.FirstHour(d.Cluster.Now())
		err := d.parts.change(func(all map[catalog.KeyID]part) {
			for id, p := range all {
				all[id] = p.from(first)
			}
		})
		if err != nil {
			d.Log.Error("mirror key maintenance failed; copies may remain readable past their retention period", "error", err)
		}
	}
}

// Warnings are what an operator has to know.
func (d *Desk) Warnings() (all []string) {
	if w := d.warnings.Load(); w != nil {
		all = slices.Clone(*w)
	}
	if err := d.Cluster.MayMirror(); err != nil && d.Cluster.HasMirrors() {
		all = append(all, "mirrors are configured, but copies are not being created or deleted: "+err.Error())
	}
	return all
}

func (d *Desk) look(ctx context.Context) {
	k := &d.keeper
	k.version, k.hour, k.parts = d.Cluster.DirectoryVersion(), catalog.FirstHour(d.Cluster.Now()), d.parts.all.Load()
	stands := d.Cluster.Stands()
	var unread error
	live := map[catalog.KeyID]mail.Domain{}
	for m := range d.Rows().Mirrors("", nil, &unread) {
		live[m.Key.ID] = m.Domain
	}
	for m := range d.Rows().RetainedMirrors(&unread) {
		live[m.Key.ID] = m.Domain
	}
	doomed := slices.Collect(d.Rows().Doomed("", &unread)) // behind the living: one that ends between is in both
	for _, one := range doomed {
		delete(live, one.Ref.Key)
	}
	if unread != nil { // its key must not be taken for a stray
		stands = 0
	}
	var warnings []string
	err := d.destroy(live, doomed, stands)
	if err == nil {
		d.confirm(ctx, doomed)
	}
	lacking, ferr := d.complete(ctx, live)
	if err = errors.Join(err, ferr, unread); err != nil {
		warnings = append(warnings, fmt.Sprintf("mirror key maintenance failed, so copies may remain readable past their retention period: %v", err))
	}
	if len(lacking) > 0 {
		warnings = append(warnings, fmt.Sprintf("no reachable node has the key for %s, so no copies are being made; "+
			"start any nodes that are down, or after a restore set a new password for each mirror (bsmtpd mirror list)", mirrorsOf(lacking)))
	}
	warnings = append(warnings, d.silent(doomed)...)
	d.warnings.Store(&warnings)
	k.pending = len(warnings)+len(doomed)+len(k.strays) > 0
}

// destroy drops the parts of doomed keys and strays, and the hours that are over. The rows are those of
// a time.
func (d *Desk) destroy(live map[catalog.KeyID]mail.Domain, doomed []catalog.Doomed, stands mail.Time) error {
	k, now := &d.keeper, d.Cluster.Now()
	strays := map[catalog.KeyID]mail.Time{}
	defer func() { k.strays = strays }()
	return d.parts.change(func(all map[catalog.KeyID]part) {
		for _, one := range doomed {
			delete(all, one.Ref.Key)
		}
		for id, p := range all {
			all[id] = p.from(k.hour)
			if _, named := live[id]; named {
				continue
			}
			if strays[id] = k.strays[id]; strays[id] == 0 {
				strays[id] = now
			}
			if stands.Sub(strays[id]) > strayTime {
				delete(all, id)
			}
		}
	})
}

// confirm tells the others what is gone here. What they do not hear is told at the next look.
func (d *Desk) confirm(ctx context.Context, doomed []catalog.Doomed) {
	var keys []catalog.Ref
	for _, one := range doomed {
		if !slices.Contains(one.Done, d.Node) {
			keys = append(keys, one.Ref)
		}
	}
	for some := range slices.Chunk(keys, catalog.Most) {
		call, cancel := context.WithTimeout(ctx, callTime)
		err := command.Do(call, d.Cluster, catalog.Confirm{Node: d.Node, Keys: some})
		if cancel(); err != nil {
			d.Log.Info("mirror keys destroyed locally; will confirm to the cluster later", "error", err)
			return
		}
	}
}

// complete asks for the parts that this node lacks, and names the domains for which it has got none.
func (d *Desk) complete(ctx context.Context, live map[catalog.KeyID]mail.Domain) (lacking []mail.Domain, err error) {
	var want []catalog.KeyID
	for id := range live {
		if p, ok := d.parts.get(id); !ok || p.Hour > d.keeper.hour {
			want = append(want, id)
		}
	}
	for some := range slices.Chunk(want, callParts) {
		err = errors.Join(err, d.fetch(ctx, some))
	}
	for _, id := range want {
		if !d.Has(id) {
			lacking = append(lacking, live[id])
		}
	}
	return lacking, err
}

// silent tells of each node that has not confirmed for a while.
func (d *Desk) silent(doomed []catalog.Doomed) (warnings []string) {
	nodes, of := d.Nodes(), map[string][]mail.Domain{}
	for _, one := range doomed {
		if d.Cluster.Now().Sub(one.At) < silentTime {
			continue
		}
		for _, node := range one.Silent(nodes) {
			if node != d.Node { // it has just tried to say so
				of[node] = append(of[node], one.Domain)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(of)) {
		warnings = append(warnings, fmt.Sprintf("node %s has not confirmed destroying the old key for %s; start the node, or wipe its disk and remove it from the cluster", node, mirrorsOf(of[node])))
	}
	return warnings
}

// mirrorsOf names some.
func mirrorsOf(domains []mail.Domain) string {
	const named = 3
	slices.Sort(domains)
	domains = slices.Compact(domains)
	var names []string
	for _, d := range domains[:min(named, len(domains))] {
		names = append(names, string(d))
	}
	switch list := strings.Join(names, ", "); {
	case len(domains) == 1:
		return "the mirror of " + list
	case len(domains) > named:
		return fmt.Sprintf("the mirrors of %s and %d more", list, len(domains)-named)
	default:
		return "the mirrors of " + list
	}
}

// Expire removes copies whose time is over or whose key is doomed. Whoever keeps house calls it.
func (d *Desk) Expire(ctx context.Context) error {
	for d.Cluster.MayMirror() == nil {
		c, err := d.Rows().Due(d.Cluster.Now(), d.Nodes())
		if err != nil || c == nil {
			return err
		}
		if n, err := command.Propose(ctx, d.Cluster, *c); err != nil || n < catalog.Most {
			return err
		}
	}
	return nil
}
