package output

import "unicode/utf8"

const (
	// MinTextWidth is the least room for texts in the last column of a table on a screen; where there is
	// less, they stand below their rows.
	MinTextWidth = 36
	// leastCell is the least that stays of an address or name that has to be cut off.
	leastCell = 12
)

// fit makes the table as wide as the screen: texts in the last column are folded, and of long
// addresses the middle is left out.
func (t *Table) fit() {
	last := len(t.widths) - 1
	if t.Width == 0 || last == 0 {
		return
	}
	t.squeeze(last)
	before := t.before(last)
	switch {
	case t.widths[last] <= MinTextWidth || before+t.widths[last] <= t.Width:
	case t.Width-before >= MinTextWidth:
		t.left = before
	case t.Width > MinTextWidth:
		t.left = len("    ")
	}
}

// before is how much room stands in front of the last column.
func (t *Table) before(last int) (n int) {
	for i, w := range t.widths[:last] {
		n += w + len(t.gap(i+1))
	}
	return n
}

// squeeze cuts the widest addresses down until the last column has the room that it needs.
func (t *Table) squeeze(last int) {
	over := t.before(last) + min(t.widths[last], MinTextWidth) - t.Width
	for ; over > 0; over-- {
		widest := -1
		for i := range last {
			if t.long[i] && t.widths[i] > leastCell && (widest < 0 || t.widths[i] > t.widths[widest]) {
				widest = i
			}
		}
		if widest < 0 {
			return
		}
		if t.most == nil {
			t.most = make([]int, len(t.widths))
		}
		t.widths[widest]--
		t.most[widest] = t.widths[widest]
	}
}

// cut leaves out the middle of a cell that is too wide: an address is known by both its ends.
func (t *Table) cut(column int, cell string) string {
	if t.most == nil || t.most[column] == 0 || utf8.RuneCountInString(cell) <= t.most[column] {
		return cell
	}
	t.short = true
	r, room := []rune(cell), t.most[column]-1
	return string(r[:room-room/2]) + "…" + string(r[len(r)-room/2:])
}
