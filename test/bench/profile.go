package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// profile starts a CPU profile of each bsmtpd node of srv, if -profile is set and this is the first round. The
// caller must call wait before stopping the server.
func (b *bench) profile(srv server, round int, duration time.Duration) (wait func()) {
	if !b.profiling || round > 0 {
		return func() {}
	}
	var nodes []*bsmtpd
	switch s := srv.(type) {
	case *bsmtpd:
		nodes = []*bsmtpd{s}
	case *localCluster:
		nodes = s.nodes
	}
	var wg sync.WaitGroup
	for _, s := range nodes {
		wg.Go(func() {
			file := filepath.Join(b.resultsDir, b.scenarioName+s.node+".pprof")
			if err := s.cpuProfile(file, duration); err != nil {
				b.logf("    profiling failed: %v", err)
				return
			}
			b.logf("    profile of bsmtpd: go tool pprof %s", file)
		})
	}
	return wg.Wait
}

// cpuProfile fetches a CPU profile from the admin socket and writes it to file.
func (s *bsmtpd) cpuProfile(file string, duration time.Duration) error {
	seconds := max(1, int(duration.Seconds()))
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(seconds+30)*time.Second)
	defer cancel()
	resp, err := s.adminGet(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%d", seconds))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(f, resp.Body)
	return err
}
