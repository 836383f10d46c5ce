package pack

import (
	"github.com/klauspost/compress/zstd"
)

const (
	minCompressSize = 256 // smaller chunks gain too little
	minSavingShare  = 8   // compression must save one part in this many
	windowSize      = 256 << 10
)

// compressor compresses the chunks of one Writer.
type compressor struct {
	encoder *zstd.Encoder
	buf     []byte
}

// compress returns the payload for a chunk and its flags. The payload is valid until the next call.
func (c *compressor) compress(data []byte) (payload []byte, flags byte) {
	if len(data) < minCompressSize {
		return data, 0
	}
	if c.encoder == nil {
		// Entropy coding without matches saves a quarter of a base64 attachment.
		c.encoder = must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithEncoderCRC(false), zstd.WithWindowSize(windowSize), zstd.WithAllLitEntropyCompression(true)))
	}
	c.buf = c.encoder.EncodeAll(data, c.buf[:0])
	if len(c.buf) > len(data)-len(data)/minSavingShare {
		return data, 0
	}
	return c.buf, flagZstd
}

// decompressor decompresses chunks, one at a time. The zero value is ready for use.
type decompressor struct{ decoder *zstd.Decoder }

// decompress decodes a payload of about length bytes, and fails for a much larger one.
func (d *decompressor) decompress(payload []byte, length int) ([]byte, error) {
	const slack = 32 // lets the decoder copy in whole words
	if d.decoder == nil {
		d.decoder = must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxChunkSize), zstd.WithDecodeAllCapLimit(true)))
	}
	return d.decoder.DecodeAll(payload, make([]byte, 0, length+slack))
}
