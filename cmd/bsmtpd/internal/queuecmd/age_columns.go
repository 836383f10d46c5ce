package queuecmd

import (
	"fmt"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// ageGroups defines the age columns of a queue summary. Each element is the index of the last age bucket that its
// column includes.
type ageGroups []int

var (
	allAgeGroups     = ageGroups{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
	compactAgeGroups = ageGroups{1, 3, 6, 8, 9}
)

// fitAgeGroups returns the most detailed age columns that fit the terminal next to the other columns, or nil if
// none fit.
func fitAgeGroups(a *cli.App, usedWidth int) ageGroups {
	if a.TerminalWidth() == 0 || a.CSV() {
		return allAgeGroups
	}
	for _, g := range []ageGroups{allAgeGroups, compactAgeGroups} {
		width := 1
		for _, c := range g.columns("")[2:] {
			width += len(c) // the ">>" prefix accounts for the gap between columns
		}
		if usedWidth+width <= a.TerminalWidth()+len(">BYTES>OLDEST") {
			return g
		}
	}
	return nil
}

// columns returns the table's column names, from first through OLDEST.
func (g ageGroups) columns(first string) []string {
	columns := []string{first, ">MESSAGES"}
	for i, last := range g {
		name := fmt.Sprintf("%d+", wire.Ages[len(wire.Ages)-1])
		if last < len(wire.Ages) {
			name = strconv.Itoa(wire.Ages[last])
		}
		columns = append(columns, [...]string{">", ">>"}[min(i, 1)]+name)
	}
	return append(columns, ">BYTES", ">OLDEST")
}

// appendCells appends the message count of each age column. A cell is empty if counts has none of its buckets.
func (g ageGroups) appendCells(dst []string, counts []int64) []string {
	bucket := 0
	for _, last := range g {
		sum, known := int64(0), false
		for ; bucket <= last; bucket++ {
			if bucket < len(counts) {
				sum, known = sum+counts[bucket], true
			}
		}
		if !known {
			dst = append(dst, "")
			continue
		}
		dst = append(dst, strconv.FormatInt(sum, 10))
	}
	return dst
}
