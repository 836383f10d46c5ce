package output

import "unicode/utf8"

const (
	// MinTextWidth is the least room for texts in the last column of a table on a screen; where there is
	// less, they stand below their rows.
	MinTextWidth = 36
	// minCellWidth is the least that stays of an address or name that has to be cut off.
	minCellWidth = 12
)

// fitToWidth makes the table as wide as the screen: texts in the last column are folded, and of long
// addresses the middle is left out.
func (t *Table) fitToWidth() {
	last := len(t.widths) - 1
	if t.Width == 0 || last == 0 {
		return
	}
	t.shrinkColumns(last)
	offset := t.columnOffset(last)
	switch {
	case t.widths[last] <= MinTextWidth || offset+t.widths[last] <= t.Width:
	case t.Width-offset >= MinTextWidth:
		t.wrapIndent = offset
	case t.Width > MinTextWidth:
		t.wrapIndent = len("    ")
	}
}

// columnOffset is how much room stands in front of the last column.
func (t *Table) columnOffset(last int) (n int) {
	for i, w := range t.widths[:last] {
		n += w + len(t.gap(i+1))
	}
	return n
}

// shrinkColumns cuts the widest addresses down until the last column has the room that it needs.
func (t *Table) shrinkColumns(last int) {
	excess := t.columnOffset(last) + min(t.widths[last], MinTextWidth) - t.Width
	for ; excess > 0; excess-- {
		widest := -1
		for i := range last {
			if t.canTruncate[i] && t.widths[i] > minCellWidth && (widest < 0 || t.widths[i] > t.widths[widest]) {
				widest = i
			}
		}
		if widest < 0 {
			return
		}
		if t.maxWidths == nil {
			t.maxWidths = make([]int, len(t.widths))
		}
		t.widths[widest]--
		t.maxWidths[widest] = t.widths[widest]
	}
}

// truncateCell leaves out the middle of a cell that is too wide: an address is known by both its ends.
func (t *Table) truncateCell(column int, cell string) string {
	if t.maxWidths == nil || t.maxWidths[column] == 0 || utf8.RuneCountInString(cell) <= t.maxWidths[column] {
		return cell
	}
	t.truncated = true
	r, keep := []rune(cell), t.maxWidths[column]-1
	return string(r[:keep-keep/2]) + "…" + string(r[len(r)-keep/2:])
}
