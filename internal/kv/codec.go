package kv

import (
	"fmt"
	"reflect"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"bsmtpd/internal/cborscan"
)

// Limits on the input to Decode. No valid record or command comes near them.
const (
	maxArrayElements = 1 << 17
	maxMapPairs      = 1 << 12
	maxNestedLevels  = 16
)

var (
	encMode = must(cbor.CoreDetEncOptions().EncMode())
	decMode = must(cbor.DecOptions{
		MaxArrayElements: maxArrayElements,
		MaxMapPairs:      maxMapPairs,
		MaxNestedLevels:  maxNestedLevels,
		// Replies from other servers and names from SMTP sessions can be in any encoding. Everything that Encode
		// writes must be decodable, or the node could never start again.
		UTF8: cbor.UTF8DecodeInvalid,
		// An unknown field was written by a newer build. Ignoring it would lose it at the next write.
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
	}.DecMode())
)

func must[T any](v T, err error) T {
	if err != nil {
		panic("kv: impossible CBOR options: " + err.Error())
	}
	return v
}

// Encode returns the deterministic CBOR encoding of v (RFC 8949 section 4.2). Structs use integer keys. It panics
// if CBOR cannot represent the type.
func Encode(v any) []byte { return must(encMode.Marshal(v)) }

// Decode decodes data written by Encode into v, which must be a pointer. It is safe for untrusted input.
func Decode(data []byte, v any) error {
	if err := decMode.Unmarshal(data, v); err != nil {
		return fmt.Errorf("decode %T: %w", v, err)
	}
	return nil
}

// Decoder is like Decode for a destination that is zero.
type Decoder[T any] func(data []byte, dst *T) error

// NewDecoder returns a Decoder for a type that is decoded for every message. It calls Decode only for unusual or
// damaged input.
func NewDecoder[T any]() Decoder[T] {
	decode := DecoderOf(reflect.TypeFor[T]())
	return func(data []byte, dst *T) error { return decode(data, dst) }
}

// DecoderOf is NewDecoder for a type that is known at run time. dst must point to a zero value of type t.
func DecoderOf(t reflect.Type) func(data []byte, dst any) error {
	fast := sync.OnceValue(func() cborscan.Decoder { return cborscan.NewDecoder(t) })
	return func(data []byte, dst any) error {
		if fast().Decode(data, dst) {
			return nil
		}
		reflect.ValueOf(dst).Elem().SetZero()
		return Decode(data, dst)
	}
}

// CheckLimits returns an error if data, which Encode has written, exceeds the limits of Decode. It is much faster
// than Decode.
func CheckLimits(data []byte) error { return decMode.Wellformed(data) }
