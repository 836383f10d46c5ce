package enforce

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	batch     = 500                    // messages in one command
	lookAgain = time.Minute            // while there are rules
	tryAgain  = 5 * time.Second        // after a failure
	tellEvery = time.Second            // between two counts of refusals
	busyPause = 100 * time.Millisecond // for a session that is asked to end,
	busyTries = 50                     // so many times
)

// Lead says whether this node is the one that looks after queued mail. All that it has to do stands in rows, so what one
// leader leaves undone the next one does.
func (d *Desk) Lead(on bool) {
	d.leads.Store(on)
	d.Changed()
}

// Changed hears that there may be other rules. It never waits.
func (d *Desk) Changed() { hint(d.changed) }

// Run works until ctx ends.
func (d *Desk) Run(ctx context.Context) error {
	var beside sync.WaitGroup
	defer beside.Wait()
	beside.Go(func() { d.tell(ctx) })
	for {
		var again <-chan time.Time
		if !d.leads.Load() {
			d.ended.Set(0)
			d.busy.Clear()
		} else if wait, err := d.look(ctx); err != nil && ctx.Err() == nil {
			d.Log.Warn("cannot apply rules to all queued mail; will retry", "error", err)
			again = time.After(tryAgain)
		} else if wait > 0 {
			again = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-d.changed:
		case <-again:
		}
	}
}

// tell brings what sessions have noted into the rows. What is lost of it is a count, or is found again.
func (d *Desk) tell(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.noted:
		}
		d.mu.Lock()
		refusals, strays := d.refusals, d.strays
		d.refusals, d.strays = map[rulebook.ID]int64{}, map[spool.Item]rulebook.ID{}
		d.mu.Unlock()
		var count rulebook.Count
		for _, id := range slices.Sorted(maps.Keys(refusals)) {
			count.Of = append(count.Of, rulebook.Refused{ID: id, Times: refusals[id]})
		}
		var err error
		if len(count.Of) > 0 {
			err = command.Do(ctx, d.Cluster, count)
		}
		of := map[rulebook.ID][]spool.Item{}
		for it, id := range strays {
			of[id] = append(of[id], it)
		}
		for id, items := range of {
			_, cerr := d.catch(ctx, id, items)
			err = errors.Join(err, cerr)
		}
		if err != nil && ctx.Err() == nil {
			d.Log.Info("cannot record all rule activity on this node", "error", err)
		}
		if host.Sleep(ctx, tellEvery) != nil {
			return
		}
	}
}

// look takes each rule as far as it can go, and says when to look again; 0: when there is a rule.
func (d *Desk) look(ctx context.Context) (wait time.Duration, err error) {
	all, _, err := d.Cluster.Rulebook().Rules()
	var ended []rulebook.Rule
	for _, r := range all {
		var rerr error
		switch inForce := r.InForce(d.Cluster.Now()); {
		case inForce && r.Stage == rulebook.Fresh:
			rerr = d.catchAll(ctx, r)
		case !inForce && r.Stage < rulebook.Ended: // by the log's word first: until then more may be held
			d.busy.Delete(r.ID)
			if rerr = d.advance(ctx, r.ID, rulebook.Ended); rerr == nil {
				ended = append(ended, r)
			}
		case !inForce:
			ended = append(ended, r)
		}
		err = errors.Join(err, rerr)
	}
	err = errors.Join(err, d.close(ctx, ended))
	if len(all) > 0 {
		wait = lookAgain
	}
	for _, r := range all {
		if r.Until != 0 && !slices.Contains(ended, r) {
			wait = min(wait, max(r.Until.Sub(d.Cluster.Now()), busyPause))
		}
	}
	return wait, err
}

func (d *Desk) advance(ctx context.Context, id rulebook.ID, to rulebook.Stage) error {
	return command.Do(ctx, d.Cluster, rulebook.Advance{ID: id, To: to})
}

// catchAll lets a new rule keep what was queued before it. A queue whose session does not end keeps no other from that,
// and only its messages are tried again: of the others somebody may have released some.
func (d *Desk) catchAll(ctx context.Context, rule rulebook.Rule) error {
	r, err := rulebook.Compile(rule)
	if err != nil {
		return err
	}
	var items, busy []spool.Item
	catch := func() error {
		left, err := d.catch(ctx, r.ID, items)
		if items, busy = nil, append(busy, left...); err == errBusy {
			return nil
		}
		return err
	}
	if left, swept := d.left(r.ID); swept {
		for items = range slices.Chunk(left, batch) {
			if err := catch(); err != nil {
				return err
			}
		}
	} else {
		for m := range d.waiting(r, &err) {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if m == nil {
				continue
			}
			if items = append(items, spool.Item{Queue: m.Queue, ID: m.ID}); len(items) == batch {
				if err := catch(); err != nil {
					return err
				}
			}
		}
	}
	if err := errors.Join(err, catch()); err != nil {
		return err
	}
	if d.busy.Store(r.ID, busy); len(busy) > 0 {
		return errBusy
	}
	if err := d.advance(ctx, r.ID, rulebook.Caught); err != nil && mail.KindOf(err) != mail.Conflict { // else it was removed meanwhile
		return err
	}
	d.busy.Delete(r.ID)
	return nil
}

// left is what a Fresh rule has still to catch, if this node has been through the queues for it.
func (d *Desk) left(id rulebook.ID) (items []spool.Item, swept bool) {
	v, swept := d.busy.Load(id)
	items, _ = v.([]spool.Item)
	return items, swept
}

var errBusy = errors.New("a delivery session is still using the queue")

// catch gives, with errBusy, the messages that it could not get at.
func (d *Desk) catch(ctx context.Context, id rulebook.ID, items []spool.Item) ([]spool.Item, error) {
	for try := 0; len(items) > 0; try++ {
		if try == busyTries || try > 0 && host.Sleep(ctx, busyPause) != nil {
			return items, errBusy
		}
		done, err := command.Propose(ctx, d.Cluster, rulebook.Catch{ID: id, Items: items})
		if err != nil {
			return nil, err
		}
		items = done.Busy
	}
	return nil, nil
}

// close lets go what ended rules have suspended, and drops those that keep nothing any more.
func (d *Desk) close(ctx context.Context, ended []rulebook.Rule) (err error) {
	action, holding, going := map[rulebook.ID]rulebook.Action{}, map[rulebook.ID]bool{}, map[rulebook.ID][]spool.Item{}
	for _, r := range ended {
		if r.Terms.Action.Keeps() {
			action[r.ID] = r.Terms.Action
		}
	}
	free := func(id rulebook.ID) (err error) {
		if len(going[id]) > 0 {
			_, err = command.Propose(ctx, d.Cluster, rulebook.Free{ID: id, Items: going[id]})
		}
		delete(going, id)
		return err
	}
	var search rulebook.Search
	if len(action) > 0 {
		for id, it := range d.Cluster.Rulebook().Search(&search, &err) {
			switch action[id] {
			case rulebook.Hold:
				holding[id] = true
			case rulebook.Suspend:
				if going[id] = append(going[id], it); len(going[id]) == batch {
					if err := free(id); err != nil {
						return err
					}
				}
			}
		}
	}
	d.ended.Set(float64(len(holding)))
	for _, r := range ended {
		if err == nil {
			err = free(r.ID)
		}
		if err == nil && !holding[r.ID] && !(search.Partial && r.Terms.Action.Keeps()) { // a damaged row may hide its mail
			err = d.advance(ctx, r.ID, rulebook.Gone)
		}
	}
	return err
}
