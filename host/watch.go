package host

import (
	"context"
	"time"
)

// WatchDir calls scan immediately, whenever the system reports a change in dir, and after each interval without
// one, until ctx is done. If dir cannot be watched, it calls onWatchError once and only polls. onWatchError may be
// nil.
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
