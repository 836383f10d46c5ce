package directory

import (
	"iter"

	"bsmtpd/internal/kv"
)

// emptyStore is a kv.Reader without records.
type emptyStore struct{}

var _ kv.Reader = emptyStore{}

func (emptyStore) Get([]byte) ([]byte, error) { return nil, nil }

func (emptyStore) Scan(_, _ []byte, _ *error) iter.Seq2[[]byte, []byte] {
	return func(func(k, v []byte) bool) {}
}

func (emptyStore) Last(_, _ []byte) ([]byte, []byte, error) { return nil, nil, nil }
