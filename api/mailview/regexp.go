package mailview

import (
	"regexp"
	"sync"
)

// lazyRegexp compiles a regular expression on first use. Large ones would delay the start of every command.
func lazyRegexp(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}
