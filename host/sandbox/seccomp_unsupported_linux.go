//go:build !amd64 && !arm64

package sandbox

import "errors"

var errNoFilter = errors.New("system call filtering is not supported on this CPU architecture")

func installWorkerFilter() error { return errNoFilter }
func installNodeFilter() error   { return errNoFilter }
