package prefetch

import (
	"bytes"
	"iter"

	"bsmtpd/internal/kv"
)

// Hide returns a view of a state without its prefetched chunks. The state must not change while the view is in use.
func Hide(r kv.Reader) (kv.Reader, error) {
	keys, err := Find(r)
	if len(keys) == 0 {
		return r, err
	}
	return view{r, keys}, nil
}

// Outside returns the parts of r that hold no prefetched chunks, in order.
func (k Keys) Outside(r kv.Range) (parts []kv.Range) {
	for _, hidden := range k {
		if !hidden.Overlaps(r) {
			continue
		}
		if bytes.Compare(r.From, hidden.From) < 0 {
			parts = append(parts, kv.Range{From: r.From, To: hidden.From})
		}
		r.From = hidden.To
	}
	if bytes.Compare(r.From, r.To) < 0 {
		parts = append(parts, r)
	}
	return parts
}

// view is the result of Hide.
type view struct {
	state  kv.Reader
	hidden Keys
}

// Get implements kv.Reader.
func (v view) Get(key []byte) ([]byte, error) {
	if v.hidden.Contains(key) {
		return nil, nil
	}
	return v.state.Get(key)
}

// Scan implements kv.Reader.
func (v view) Scan(lower, upper []byte, errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for _, part := range v.hidden.Outside(kv.Range{From: lower, To: upper}) {
			var err error
			for key, value := range v.state.Scan(part.From, part.To, &err) {
				if !yield(key, value) {
					return
				}
			}
			if err != nil {
				*errp = err
				return
			}
		}
	}
}

// Last implements kv.Reader.
func (v view) Last(lower, upper []byte) (key, value []byte, err error) {
	parts := v.hidden.Outside(kv.Range{From: lower, To: upper})
	for i := len(parts) - 1; i >= 0 && key == nil && err == nil; i-- {
		key, value, err = v.state.Last(parts[i].From, parts[i].To)
	}
	return key, value, err
}
