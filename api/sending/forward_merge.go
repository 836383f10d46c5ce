package sending

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"iter"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// Limits of merging the rows of a file of forwards.
const (
	maxForwardAddresses = 2_000_000
	maxPendingBytes     = 128 << 20 // memory for the rows that wait for the last row of their address
	rowOverhead         = 200       // approximate bytes of a forwardRow, without its text
)

// forwardFile reads a file of forwards in which an address may have several rows.
type forwardFile struct {
	open      func() io.Reader
	dir       directory.Reader
	lastLines map[addressDigest]int // of each address's active rows
}

// addressDigest replaces an address as a key, so that memory does not depend on the length of the lines.
type addressDigest [16]byte

func digestOf(row forwardRow) addressDigest {
	sum := sha256.Sum256([]byte(row.address()))
	return addressDigest(sum[:])
}

// scanForwardFile reads a file once, to find the last row of each address. open returns a reader at its start.
func scanForwardFile(open func() io.Reader, dir directory.Reader) (*forwardFile, error) {
	f := &forwardFile{open: open, dir: dir, lastLines: map[addressDigest]int{}}
	for row, err := range readForwardRows(open(), nil) {
		if err != nil {
			return nil, err
		}
		if row.isMergeable() {
			f.lastLines[digestOf(row)] = row.line
		}
		if len(f.lastLines) > maxForwardAddresses {
			return nil, fmt.Errorf("the file has more than %d addresses, so nothing was imported; split it", maxForwardAddresses)
		}
	}
	return f, nil
}

func (r forwardRow) isMergeable() bool { return r.from != "" && !r.isInactive }

func (r forwardRow) size() int {
	n := rowOverhead + len(r.from) + len(r.Kind)
	for _, to := range r.To {
		n += 16 + len(to)
	}
	return n
}

// forwards iterates over the file's forwards, each at the last row of its address, and over its inactive and unreadable
// rows. An error ends the iteration. warn may be nil.
func (f *forwardFile) forwards(warn textfile.WarnFunc) iter.Seq2[forwardRow, error] {
	return func(yield func(forwardRow, error) bool) {
		pending, pendingBytes := map[addressDigest][]forwardRow{}, 0
		for row, err := range readForwardRows(f.open(), warn) {
			if err != nil || !row.isMergeable() {
				if !yield(row, err) {
					return
				}
				continue
			}
			key := digestOf(row)
			rows := append(pending[key], row)
			if pendingBytes += row.size(); pendingBytes > maxPendingBytes {
				yield(row, fmt.Errorf("line %d: too many rows must be merged, so nothing was imported; sort the file by address", row.line))
				return
			}
			if row.line < f.lastLines[key] {
				pending[key] = rows
				continue
			}
			delete(pending, key)
			for _, r := range rows {
				pendingBytes -= r.size()
			}
			for _, forward := range f.mergeAddress(rows, warn) {
				if !yield(forward, nil) {
					return
				}
			}
		}
	}
}

// mergeAddress returns the forwards that the rows of one address describe. A user's own forward is separate from the
// provider's. Without a kind, a row is the user's if it repeats that forward, except in PostfixAdmin's table, which has
// one list for each address.
func (f *forwardFile) mergeAddress(rows []forwardRow, warn textfile.WarnFunc) []forwardRow {
	if len(rows) == 1 {
		return mergeRows(rows)
	}
	var others, users []forwardRow
	guessedLine := 0
	for _, row := range rows {
		isGuessed := row.Kind == "" && !row.isAlias && existingKind(f.dir, row) == wire.ForwardUser
		if isGuessed {
			row.Kind = wire.ForwardUser
			guessedLine = row.line
		}
		if row.Kind == wire.ForwardUser {
			users = append(users, row)
		} else {
			others = append(others, row)
		}
	}
	merged := mergeRows(others)
	bypassesUser := guessedLine != 0 && len(merged) > 0 && !merged[0].Keep
	if bypassesUser && warn != nil {
		warn(guessedLine, fmt.Sprintf("this row repeats the user's own forward, which gets mail only if line %d keeps a copy; "+
			"to merge the rows, add a column kind with the value provider", merged[0].line))
	}
	return append(merged, mergeRows(users)...)
}

// mergeRows merges the rows of one forward. If one is invalid, all fail, so that no forward lacks a destination. Rows
// that only repeat the first stay separate, and count as unchanged.
func mergeRows(rows []forwardRow) []forwardRow {
	if len(rows) == 0 {
		return nil
	}
	if err := checkMergeable(rows); err != nil {
		for i := range rows {
			if rows[i].err == nil {
				rows[i].err = err
			}
		}
		return rows
	}
	merged := rows[0]
	merged.To = nil
	listed, areRepeats := map[mail.Address]bool{}, true
	for _, row := range rows {
		areRepeats = areRepeats && slices.Equal(row.To, rows[0].To) && row.namesItself == rows[0].namesItself
		merged.Kind = cmp.Or(merged.Kind, row.Kind)
		merged.namesItself = merged.namesItself || row.namesItself
		merged.hasVacation = merged.hasVacation || row.hasVacation
		for _, to := range row.To {
			if !listed[to] {
				listed[to] = true
				merged.To = append(merged.To, to)
			}
		}
	}
	merged.Keep = merged.Keep || merged.namesItself
	if !areRepeats {
		return []forwardRow{merged}
	}
	for i := range rows {
		rows[i].Keep = merged.Keep
	}
	return rows
}

// checkMergeable returns an error if one of a forward's rows is invalid or contradicts another.
func checkMergeable(rows []forwardRow) error {
	first := rows[0]
	if i := slices.IndexFunc(rows, func(r forwardRow) bool { return r.err != nil }); i >= 0 {
		return fmt.Errorf("%s is not imported, because line %d is for the same address and is invalid", first.from, rows[i].line)
	}
	for _, row := range rows {
		hasOtherKind := row.Kind != "" && first.Kind != "" && row.Kind != first.Kind
		if row.Keep != first.Keep || hasOtherKind {
			return fmt.Errorf("line %d and line %d conflict: both are for %s, so neither is imported; give them the same keep and kind",
				first.line, row.line, first.from)
		}
		if first.Kind == "" && row.Kind != "" {
			first = row
		}
	}
	return nil
}
