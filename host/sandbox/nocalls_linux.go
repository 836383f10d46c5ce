//go:build !amd64 && !arm64

package sandbox

import "errors"

var errNoFilter = errors.New("the calls of this kind of processor are not known")

func filterCell() error { return errNoFilter }
func filterNode() error { return errNoFilter }
