//! QR codes as PNG images with one byte per pixel.

use qrcode::{Color, QrCode};

/// Width of the empty border around a QR code in modules.
const MARGIN: usize = 4;

/// The QR code of a text, about `size` pixels wide and at least one pixel per module. `None` if the text is too long.
pub(super) fn qr_code(text: &str, size: usize) -> Option<Vec<u8>> {
    let code = QrCode::new(text.as_bytes()).ok()?;
    let modules = code.width() + 2 * MARGIN;
    let scale = (size / modules).max(1);
    let width = modules * scale;
    let dark = |x: usize, y: usize| {
        let inside = |at: usize| (at / scale).checked_sub(MARGIN).filter(|at| *at < code.width());
        inside(x).zip(inside(y)).is_some_and(|at| code[at] == Color::Dark)
    };
    let pixels: Vec<u8> =
        (0..width * width).map(|at| if dark(at % width, at / width) { 0 } else { 255 }).collect();
    let side = u32::try_from(width).ok()?;
    let mut image = Vec::new();
    let mut encoder = png::Encoder::new(&mut image, side, side);
    encoder.set_color(png::ColorType::Grayscale);
    encoder.set_compression(png::Compression::Fast);
    let mut writer = encoder.write_header().ok()?;
    writer.write_image_data(&pixels).ok()?;
    writer.finish().ok()?;
    Some(image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pixels_are_the_modules_inside_a_white_margin() {
        let code = QrCode::new(b"text").unwrap();
        let image = std::io::Cursor::new(qr_code("text", 0).unwrap());
        let width = code.width() + 2 * MARGIN;
        let mut pixels = vec![1; width * width];
        let mut reader = png::Decoder::new(image).read_info().unwrap();
        reader.next_frame(&mut pixels).unwrap();
        let mut expected = vec![255; width * width];
        for (at, color) in code.to_colors().into_iter().enumerate() {
            let (x, y) = (at % code.width() + MARGIN, at / code.width() + MARGIN);
            expected[y * width + x] = color.select(0, 255);
        }
        assert_eq!(pixels, expected);
    }

    #[test]
    fn the_image_has_the_requested_size() {
        let image = qr_code("otpauth://totp/a:b?secret=AAAA", 200).unwrap();
        assert!(image.starts_with(b"\x89PNG"));
        let width = u32::from_be_bytes(image[16..20].try_into().unwrap());
        assert!((150..=200).contains(&width), "{width}");
    }
}
