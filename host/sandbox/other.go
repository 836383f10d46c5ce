//go:build !linux

package sandbox

import "errors"

// The following are stubs for Linux-only features. Switching users and a worker's file limits still work.

var errNotLinux = errors.New("only supported on Linux")

func withBindCapability(change func() error) error { return change() }
func dropCapabilities() error                      { return nil }
func capabilityNames() []string                    { return []string{} }
func restrictPaths(pathSet) error                  { return errNotLinux }
func installNodeFilter() error                     { return errNotLinux }

func setWorkerAttrs()            {}
func limitMemory(int64) error    { return nil }
func denyAllPaths() error        { return nil }
func installWorkerFilter() error { return nil }
