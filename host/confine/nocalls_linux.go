//go:build !amd64 && !arm64

package confine

import "errors"

var errNoFilter = errors.New("the calls of this kind of processor are not known")

func filterCell() error { return errNoFilter }
func filterNode() error { return errNoFilter }
