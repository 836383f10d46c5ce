package output

import "unicode/utf8"

const (
	// MinTextWidth is the minimum width of a table's wrapped last column. If less is available, the text is printed
	// below its row.
	MinTextWidth = 36
	// minCellWidth is the minimum width to which an address or name is truncated.
	minCellWidth = 12
)

// fitToWidth fits the table to the terminal by truncating long addresses and wrapping the last column.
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

// columnOffset returns the position at which the last column starts.
func (t *Table) columnOffset(last int) (n int) {
	for i, w := range t.widths[:last] {
		n += w + len(t.gap(i+1))
	}
	return n
}

// shrinkColumns narrows the widest truncatable columns until the last column fits.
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

// truncateCell replaces the middle of an overlong cell with an ellipsis, because both ends help to recognize an
// address.
func (t *Table) truncateCell(column int, cell string) string {
	if t.maxWidths == nil || t.maxWidths[column] == 0 || utf8.RuneCountInString(cell) <= t.maxWidths[column] {
		return cell
	}
	t.truncated = true
	r, keep := []rune(cell), t.maxWidths[column]-1
	return string(r[:keep-keep/2]) + "…" + string(r[len(r)-keep/2:])
}
