package cli

import (
	"iter"

	"bsmtpd/cmd/bsmtpd/internal/output"
)

// List describes how a command prints a sequence of items. With -o json, each item is printed as one JSON line.
type List[T any] struct {
	Columns []string                      // column names, as for output.NewTable
	Row     func(t *output.Table, item T) // adds an item to the table or CSV output

	// NamesOnly prints only the Name of each item, one per line, whatever the output format.
	NamesOnly bool
	Name      func(item T) string

	// Empty is written to standard error if there are no items. JSON and NamesOnly output omit it unless FailIfEmpty
	// is set, which also makes Print return ErrNoMatch.
	Empty       string
	FailIfEmpty bool

	// FlushOnError prints the buffered rows even if reading a later item fails.
	FlushOnError bool
}

// Print prints items in the selected output format. It stops at the first error.
func (l List[T]) Print(a *App, items iter.Seq2[T, error]) error {
	t, empty := a.Table(l.Columns...), true
	for item, err := range items {
		empty = false
		if err == nil {
			err = l.printItem(a, t, item)
		}
		if err != nil {
			if l.FlushOnError {
				t.Flush()
			}
			return err
		}
	}
	if empty && l.FailIfEmpty {
		return a.NoMatch("%s", l.Empty)
	}
	if empty && !a.JSON() && !l.NamesOnly {
		a.Note("%s", l.Empty)
	}
	return t.Flush()
}

// PrintSlice is like Print for items that have already been read.
func (l List[T]) PrintSlice(a *App, items []T) error {
	return l.Print(a, func(yield func(T, error) bool) {
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
	})
}

func (l List[T]) printItem(a *App, t *output.Table, item T) error {
	switch {
	case l.NamesOnly:
		a.Println(l.Name(item))
	case a.JSON():
		return a.PrintJSON(item)
	default:
		l.Row(t, item)
	}
	return nil
}
