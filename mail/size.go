package mail

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Size is a number of bytes with a text form such as "20MiB", "1.5GiB" or "4096".
type Size int64

// binaryUnits is the number of powers of 1024 at the start of sizeUnits.
const binaryUnits = 4

var sizeUnits = []struct {
	name  string
	bytes int64
}{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1},
}

// cutUnit splits s into the number and the size of its unit in bytes, which is 0 if there is no unit. K, M, G and T
// stand for the binary units. They are accepted but never written, because earlier releases reject them.
func cutUnit(s string) (string, int64) {
	for i, u := range sizeUnits {
		names := []string{u.name}
		if i < binaryUnits {
			names = append(names, u.name[:1])
		}
		for _, name := range names {
			if n := len(s) - len(name); n > 0 && strings.EqualFold(s[n:], name) {
				return s[:n], u.bytes
			}
		}
	}
	return s, 0
}

// ParseSize parses a size. KiB, MiB, GiB and TiB, or K, M, G and T, are powers of 1024; kB, MB, GB and TB are powers
// of 1000; no unit means bytes. Units are case-insensitive.
func ParseSize(s string) (Size, error) {
	num, unit := cutUnit(strings.TrimSpace(s))
	unit = max(unit, 1)
	f, err := strconv.ParseFloat(strings.TrimSpace(num), 64)
	if err != nil || math.IsNaN(f) || f < 0 || f*float64(unit) >= math.MaxInt64 {
		return 0, fmt.Errorf("%q is not a size; use a value such as 20MiB, 1.5GiB or 4096", s)
	}
	return Size(f * float64(unit)), nil
}

// String formats the size in the largest binary unit that fits, rounded to one decimal place, such as "20MiB" or
// "1.5KiB".
func (s Size) String() string {
	for _, u := range sizeUnits[:binaryUnits] {
		if int64(s) >= u.bytes {
			f := strconv.FormatFloat(float64(s)/float64(u.bytes), 'f', 1, 64)
			return strings.TrimSuffix(f, ".0") + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10) + "B"
}

// AsSet formats the size as it was probably configured, using a decimal unit for round decimal values: "1GB" rather
// than "953.7MiB".
func (s Size) AsSet() string {
	for _, u := range sizeUnits[binaryUnits : binaryUnits+3] {
		if s > 0 && int64(s)%u.bytes == 0 && int64(s)%(1<<20) != 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.name
		}
	}
	return s.String()
}

// UnmarshalText parses a size in the configuration or in JSON with ParseSize.
func (s *Size) UnmarshalText(text []byte) error {
	v, err := ParseSize(string(text))
	if err == nil {
		*s = v
	}
	return err
}
