package endpoint

import (
	"crypto/sha256"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Assignment is the value that one line of an imported file assigns to one object.
type Assignment struct {
	Key   string // names the object, as in "account jansen"
	Value string // lines conflict if they have the same key and different values
}

// digest replaces a key or value in a conflictDetector, so that memory does not depend on the length of the lines.
func digest(text string) [16]byte {
	sum := sha256.Sum256([]byte(text))
	return [16]byte(sum[:])
}

func (a Assignment) valueDigest() [7]byte {
	sum := digest(a.Value)
	return [7]byte(sum[:])
}

// conflictDetector finds lines of one file that contradict each other.
type conflictDetector struct {
	limit int
	keys  map[[16]byte]firstUse
	Found bool // there is at least one conflict
}

// firstUse records the first line with a key, and the first later line that contradicts it.
type firstUse struct {
	line, conflictLine uint32 // conflictLine is 0 if there is no conflict
	value              [7]byte
	imported           bool // see MarkImported
}

// Add records a line's assignments during the first pass.
func (c *conflictDetector) Add(line int, assignments ...Assignment) error {
	for _, a := range assignments {
		key, value := digest(a.Key), a.valueDigest()
		first, seen := c.keys[key]
		switch {
		case !seen && len(c.keys) >= c.limit:
			return mail.Failf(mail.Limit, "the file has more than %d accounts, domains, addresses, aliases or entries, so nothing was imported; split it", c.limit)
		case !seen:
			c.keys[key] = firstUse{value: value, line: uint32(line)}
		case first.conflictLine == 0 && first.value != value:
			first.conflictLine, c.Found = uint32(line), true
			c.keys[key] = first
		}
	}
	return nil
}

// Has reports whether the first pass has found a line with this key.
func (c *conflictDetector) Has(key string) bool {
	_, ok := c.keys[digest(key)]
	return ok
}

// MarkImported records during the second pass that a line with this key is imported. It reports whether an earlier one
// was.
func (c *conflictDetector) MarkImported(key string) (repeated bool) {
	first := c.keys[digest(key)]
	repeated, first.imported = first.imported, true
	c.keys[digest(key)] = first
	return repeated
}

// Check returns an error that names the other line if any line of the file contradicts these assignments.
func (c *conflictDetector) Check(line int, assignments ...Assignment) error {
	for _, a := range assignments {
		first := c.keys[digest(a.Key)]
		if first.conflictLine == 0 {
			continue
		}
		other := int(first.line)
		if first.value == a.valueDigest() {
			other = int(first.conflictLine)
		}
		if other == line {
			return fmt.Errorf("%s appears twice in this line with different values; keep one", a.Key)
		}
		return fmt.Errorf("line %d and line %d conflict: both are for %s, so neither is imported; merge them, or keep one",
			min(line, other), max(line, other), a.Key)
	}
	return nil
}

// CheckRecord calls f.Conflicts.Check for an account or domain record, and wraps any error in a
// directory.LineError.
func (f *ImportedFile) CheckRecord(line int, assignments ...Assignment) error {
	if err := f.Conflicts.Check(line, assignments...); err != nil {
		return &directory.LineError{File: f.Name, Line: line, Err: err}
	}
	return nil
}
