//go:build !linux

package sandbox

import "errors"

// What follows is known on Linux only. The other user and a cell's limits for files remain.

var errNotLinux = errors.New("only supported on Linux")

func keepingLowPorts(change func() error) error { return change() }
func dropCapabilities() error                   { return nil }
func capabilityNames() []string                 { return []string{} }
func seeOnly(view) error                        { return errNotLinux }
func filterNode() error                         { return errNotLinux }

func introduce()              {}
func limitMemory(int64) error { return nil }
func seeNothing() error       { return nil }
func filterCell() error       { return nil }
