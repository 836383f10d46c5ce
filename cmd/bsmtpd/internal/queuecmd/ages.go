package queuecmd

import (
	"fmt"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// ageGroups are the columns of a table of mail by age: the index of the last bucket in each.
type ageGroups []int

var (
	everyAge = ageGroups{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
	fewAges  = ageGroups{1, 3, 6, 8, 9}
)

// agesBeside are as many as the screen has room for beside the other columns.
func agesBeside(a *cli.App, others int) ageGroups {
	if a.TerminalWidth() == 0 || a.CSV() {
		return everyAge
	}
	for _, g := range []ageGroups{everyAge, fewAges} {
		need := 1
		for _, c := range g.columns("")[2:] {
			need += len(c) // ">>" is the room between two
		}
		if others+need <= a.TerminalWidth()+len(">BYTES>OLDEST") {
			return g
		}
	}
	return nil
}

// columns are those of the table up to the oldest message.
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

// cells appends the sums of buckets; empty ones where nothing was counted.
func (g ageGroups) cells(to []string, ages []int64) []string {
	from := 0
	for _, last := range g {
		sum, known := int64(0), false
		for ; from <= last; from++ {
			if from < len(ages) {
				sum, known = sum+ages[from], true
			}
		}
		if !known {
			to = append(to, "")
			continue
		}
		to = append(to, strconv.FormatInt(sum, 10))
	}
	return to
}
