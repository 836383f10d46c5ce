//go:build !race

package tier

// Race reports whether the test was built with the race detector.
const Race = false
