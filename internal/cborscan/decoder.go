package cborscan

import (
	"encoding"
	"math"
	"reflect"
	"strconv"
	"strings"
)

// Limits on what a Decoder supports. They are below those of kv.Decode.
const (
	maxDepth    = 10 // nested types; this also ends the preparation of a recursive type
	maxElements = 1024
	maxKey      = 255
)

// Decoder decodes whole values of one type. It examines the type once, and reads its input once.
//
// It supports Booleans, integers, strings, slices, arrays, pointers, structs with integer keys, and implementations of
// encoding.BinaryUnmarshaler. A field of any other type matters only if the input contains it.
type Decoder struct{ decode decodeFunc }

// NewDecoder returns a Decoder for values of type t. It is safe for concurrent use.
func NewDecoder(t reflect.Type) Decoder { return Decoder{decoderOf(t, 0)} }

// Decode decodes data with the same result as kv.Decode. dst must point to a zero value of the Decoder's type, which
// may be partly filled if Decode returns false.
func (d Decoder) Decode(data []byte, dst any) bool {
	return len(data) > 0 && d.decode(data, 0, reflect.ValueOf(dst).Elem()) == len(data)
}

// decodeFunc decodes the data item at b[off:] into dst. It returns the offset after the item, or 0 if the item is
// invalid or unsupported.
type decodeFunc func(b []byte, off int, dst reflect.Value) (end int)

func unsupported([]byte, int, reflect.Value) int { return 0 }

func decoderOf(t reflect.Type, depth int) decodeFunc {
	switch p := reflect.PointerTo(t); {
	case depth > maxDepth, t.PkgPath() == "time" && t.Kind() == reflect.Struct, p.Implements(reflect.TypeFor[interface{ UnmarshalCBOR([]byte) error }]()):
		return unsupported
	case p.Implements(reflect.TypeFor[encoding.BinaryUnmarshaler]()):
		return decodeBinary
	}
	switch t.Kind() {
	case reflect.Bool:
		return decodeBool
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return decodeInt
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return decodeUint
	case reflect.String:
		return decodeString
	case reflect.Array:
		return listDecoder(t, depth)
	case reflect.Slice:
		return nullable(listDecoder(t, depth))
	case reflect.Pointer:
		elem := decoderOf(t.Elem(), depth+1)
		return nullable(func(b []byte, off int, dst reflect.Value) int {
			dst.Set(reflect.New(t.Elem()))
			return elem(b, off, dst.Elem())
		})
	case reflect.Struct:
		return structDecoder(t, depth)
	}
	return unsupported
}

// nullable makes decode accept null, for which the destination stays nil.
func nullable(decode decodeFunc) decodeFunc {
	return func(b []byte, off int, dst reflect.Value) int {
		if off < len(b) && b[off] == encodedNull {
			return off + 1
		}
		return decode(b, off, dst)
	}
}

func decodeBool(b []byte, off int, dst reflect.Value) int {
	if off >= len(b) || b[off] != encodedTrue && b[off] != encodedFalse {
		return 0
	}
	dst.SetBool(b[off] == encodedTrue)
	return off + 1
}

func decodeInt(b []byte, off int, dst reflect.Value) int {
	major, arg, end := head(b, off)
	n := int64(arg)
	if major == majorNegative {
		n = -1 - n
	}
	if major > majorNegative || arg > math.MaxInt64 || dst.OverflowInt(n) {
		return 0
	}
	dst.SetInt(n)
	return end
}

func decodeUint(b []byte, off int, dst reflect.Value) int {
	major, n, end := head(b, off)
	if major != majorUint || dst.OverflowUint(n) {
		return 0
	}
	dst.SetUint(n)
	return end
}

// stringAt returns the contents of the byte or text string at b[off:]. end is 0 if there is none of that major type.
func stringAt(b []byte, off int, want byte) (contents []byte, end int) {
	major, n, start := head(b, off)
	if major != want || n > uint64(len(b)-start) {
		return nil, 0
	}
	return b[start : start+int(n)], start + int(n)
}

func decodeString(b []byte, off int, dst reflect.Value) int {
	text, end := stringAt(b, off, majorText)
	dst.SetString(string(text))
	return end
}

func decodeBinary(b []byte, off int, dst reflect.Value) int {
	data, end := stringAt(b, off, majorBytes)
	if end == 0 || dst.Addr().Interface().(encoding.BinaryUnmarshaler).UnmarshalBinary(data) != nil {
		return 0
	}
	return end
}

// setLen allocates the elements of a slice. For an array, it reports whether it has n elements.
func setLen(dst reflect.Value, n int) bool {
	if dst.Kind() == reflect.Slice {
		dst.Set(reflect.MakeSlice(dst.Type(), n, n))
	}
	return dst.Len() == n
}

func decodeBytes(b []byte, off int, dst reflect.Value) int {
	data, end := stringAt(b, off, majorBytes)
	if !setLen(dst, len(data)) {
		return 0
	}
	copy(dst.Bytes(), data)
	return end
}

// listDecoder returns the decoder of a slice or array type.
func listDecoder(t reflect.Type, depth int) decodeFunc {
	if t.Elem().Kind() == reflect.Uint8 {
		return decodeBytes
	}
	elem := decoderOf(t.Elem(), depth+1)
	return func(b []byte, off int, dst reflect.Value) int {
		major, n, off := head(b, off)
		if major != majorArray || n > maxElements || !setLen(dst, int(n)) {
			return 0
		}
		for i := 0; off > 0 && i < int(n); i++ {
			off = elem(b, off, dst.Index(i))
		}
		return off
	}
}

// structDecoder returns the decoder of a struct type. It requires the keys in strictly ascending order.
func structDecoder(t reflect.Type, depth int) decodeFunc {
	type field struct {
		index  int
		decode decodeFunc // nil if no field has the key
	}
	var byKey []field
	for f := range t.Fields() {
		tag := f.Tag.Get("cbor")
		if tag == "-" || tag == "" && !f.IsExported() && !f.Anonymous {
			continue
		}
		name, options, _ := strings.Cut(tag, ",")
		key, err := strconv.Atoi(name)
		if err != nil || key < 0 || key > maxKey || !f.IsExported() || !strings.HasPrefix(options, "keyasint") {
			return unsupported
		}
		byKey = append(byKey, make([]field, max(0, key+1-len(byKey)))...)
		byKey[key] = field{f.Index[0], decoderOf(f.Type, depth+1)}
	}
	return func(b []byte, off int, dst reflect.Value) int {
		major, pairs, off := head(b, off)
		if major != majorMap {
			return 0
		}
		for minKey := uint64(0); off > 0 && pairs > 0; pairs-- {
			major, key, start := head(b, off)
			if start == 0 || major != majorUint || key < minKey || key >= uint64(len(byKey)) || byKey[key].decode == nil {
				return 0
			}
			off, minKey = byKey[key].decode(b, start, dst.Field(byKey[key].index)), key+1
		}
		return off
	}
}
