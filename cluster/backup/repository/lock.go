package repository

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// A running backup holds a lock, which keeps Prune from deleting packs. Locks do not exclude each other, and Prune
// takes none.
//
// A lock consists of a token, which is written once, and a heartbeat, which is rewritten. Prune deletes the token of
// a lock without a recent heartbeat. A backup fails if its token is gone. A wrong clock can therefore abort a backup,
// but not damage one.
const (
	heartbeatSuffix   = ".alive"
	heartbeatInterval = 15 * time.Second
	lockLifetime      = 3 * time.Minute  // after the last heartbeat
	cleanupTimeout    = 10 * time.Second // for deleting a lock after its backup was canceled
	maxLockBytes      = 4 << 10
)

// lockOwner is the contents of a token.
type lockOwner struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
}

// lock is a lock that this process holds.
type lock struct {
	repo *Repository
	id   string // of the backup
	stop context.CancelFunc
	done chan struct{}
}

// acquireLock writes the lock of a backup and keeps it alive. It deletes the owner's earlier locks, because a node
// runs only one backup at a time.
func (r *Repository) acquireLock(ctx context.Context, id string, owner lockOwner) (*lock, error) {
	locks, err := r.listLocks(ctx)
	if err != nil {
		return nil, err
	}
	token, _ := json.Marshal(owner) // cannot fail
	for other := range locks {
		if data, err := r.readObject(ctx, backupObject(lockDir, other), maxLockBytes); err == nil && string(data) == string(token) {
			if err := r.deleteLock(ctx, other); err != nil {
				return nil, err
			}
		}
	}
	heartbeat, stop := context.WithCancel(ctx)
	l := &lock{repo: r, id: id, stop: stop, done: make(chan struct{})}
	go l.keepAlive(heartbeat, token)
	if err := r.store.Put(ctx, backupObject(lockDir, id), token); err != nil {
		l.release(ctx)
		return nil, err
	}
	return l, nil
}

// keepAlive writes heartbeats until ctx is canceled. It changes their name before the object has too many versions.
func (l *lock) keepAlive(ctx context.Context, token []byte) {
	defer close(l.done)
	first := backupObject(lockDir, l.id) + heartbeatSuffix
	name := first
	for count := 1; host.Sleep(ctx, heartbeatInterval) == nil; count++ {
		err := l.repo.store.Put(ctx, name, token) // check detects the consequences of an error
		isUsedUp := count%objstore.MaxOverwrites == 0
		if isUsedUp || objstore.IsRejected(err) {
			name = first + strconv.Itoa(count)
		}
	}
}

// errLockLost is the cause of check's error if the token is gone.
var errLockLost = errors.New("its lock has expired, so a prune may have deleted its data; check the clocks and try again")

// check returns an error if the lock was deleted at any time.
func (l *lock) check(ctx context.Context) error {
	_, err := l.repo.readObject(ctx, backupObject(lockDir, l.id), maxLockBytes)
	if errors.Is(err, objstore.ErrNotFound) {
		return &mail.Error{Kind: mail.Conflict, Err: errLockLost}
	}
	return err
}

// release deletes the lock, even if ctx is done.
func (l *lock) release(ctx context.Context) {
	l.stop()
	<-l.done
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_ = l.repo.deleteLock(ctx, l.id) // otherwise it expires
}

func (r *Repository) deleteLock(ctx context.Context, id string) error {
	name := backupObject(lockDir, id)
	if err := r.store.Delete(ctx, name); err != nil {
		return err
	}
	return r.store.List(ctx, lockDir, func(o objstore.Object) error {
		if !strings.HasPrefix(o.Name, name+heartbeatSuffix) {
			return nil
		}
		if err := r.store.Delete(ctx, o.Name); !objstore.IsRejected(err) { // at the version limit, it can only expire
			return err
		}
		return nil
	})
}

// listLocks returns the time of the last heartbeat of each lock, by backup ID.
func (r *Repository) listLocks(ctx context.Context) (map[string]time.Time, error) {
	locks := map[string]time.Time{}
	return locks, r.store.List(ctx, lockDir, func(o objstore.Object) error {
		name, _, _ := strings.Cut(o.Name, heartbeatSuffix)
		if id, ok := parseBackupObject(lockDir, name); ok && !o.Modified.Before(locks[id]) {
			locks[id] = o.Modified
		}
		return nil
	})
}

// runningBackup returns the ID of a backup that holds a lock, or "". Unless dryRun is set, it deletes expired locks.
//
// It leaves the expired locks of the listed backups, whose manifests protect their packs. Such a backup may only be
// paused. Without its lock it would delete its manifest, although retention has already counted it.
func (r *Repository) runningBackup(ctx context.Context, listed []string, dryRun bool) (running string, err error) {
	locks, err := r.listLocks(ctx)
	for id, heartbeat := range locks {
		if time.Since(heartbeat).Abs() < lockLifetime {
			running = max(running, id)
		} else if err == nil && !dryRun && !slices.Contains(listed, id) {
			err = r.deleteLock(ctx, id)
		}
	}
	return running, err
}
