package host

import (
	"context"
	"time"
)

// WatchDir calls look for a directory at once, when the system reports a change there, and every so often even
// if it does not, until ctx ends. unwatched is told, once, why there will be no reports; it may be nil.
func WatchDir(ctx context.Context, fs FS, dir string, interval time.Duration, scan func(), onWatchError func(error)) {
	changed, stop, err := fs.Watch(dir)
	if err == nil {
		defer stop.Close()
	} else if changed = nil; onWatchError != nil {
		onWatchError(err)
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case _, ok := <-changed:
			if !ok {
				changed = nil
				continue
			}
		case <-timer.C:
		}
		scan()
		timer.Reset(interval)
	}
}
