//! IPv4 packet parsing and corruption for the switch. This module performs no I/O.

use std::net::Ipv4Addr;

/// Protocol numbers in the IPv4 header.
const TCP: u8 = 6;
const UDP: u8 = 17;

/// Returns the source and destination addresses, or `None` if the packet is not IPv4.
#[must_use]
pub(super) fn addresses(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let header = packet.first_chunk::<20>()?;
    if header[0] >> 4 != 4 {
        return None;
    }
    let source = Ipv4Addr::new(header[12], header[13], header[14], header[15]);
    let target = Ipv4Addr::new(header[16], header[17], header[18], header[19]);
    Some((source, target))
}

/// Returns whether an IPv4 packet carries TCP.
#[must_use]
pub(super) fn is_tcp(packet: &[u8]) -> bool {
    packet.get(9) == Some(&TCP)
}

/// Returns whether an IPv4 packet carries UDP.
#[must_use]
pub(super) fn is_udp(packet: &[u8]) -> bool {
    packet.get(9) == Some(&UDP)
}

/// Flips one bit in the payload of a UDP or TCP packet and adjusts the checksum so that the
/// receiving kernel accepts the packet. Returns `false` if the packet has no such payload.
pub(super) fn corrupt(packet: &mut [u8], random: u64) -> bool {
    let Some(&ip) = packet.first_chunk::<20>() else { return false };
    let header = usize::from(ip[0] & 0x0f) * 4;
    let payload = match (ip[9], packet.get(header + 12)) {
        (UDP, _) => header + 8,
        (TCP, Some(words)) => header + usize::from(words >> 4).max(5) * 4,
        _ => return false,
    };
    // Only the first fragment has a transport header.
    let offset = u16::from_be_bytes([ip[6] & 0x1f, ip[7]]);
    if ip[0] >> 4 != 4 || offset != 0 || packet.len() <= payload {
        return false;
    }
    let bits = (packet.len() - payload) as u64 * 8;
    let bit = random % bits;
    let at = payload + usize::try_from(bit / 8).unwrap_or_default();
    let before = sum(&packet[header..]);
    packet[at] ^= 1 << (bit % 8);
    if ip[9] == UDP {
        packet[header + 6..header + 8].fill(0);
        return true;
    }
    // The TCP checksum is mandatory, so update it incrementally (RFC 1624, equation 3).
    let (after, checksum) = (sum(&packet[header..]), &mut packet[header + 16..header + 18]);
    let words = [!sum(checksum), !before, after].map(u16::to_be_bytes);
    checksum.copy_from_slice(&(!sum(words.as_flattened())).to_be_bytes());
    true
}

/// Returns the ones' complement sum of 16-bit words (RFC 1071).
fn sum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|two| u16::from_be_bytes([two[0], *two.get(1).unwrap_or(&0)]));
    words.fold(0, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::{addresses, corrupt, is_tcp, sum};

    fn packet(protocol: u8, payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![0; 28];
        packet[0] = 0x45;
        packet[9] = protocol;
        packet[12..16].copy_from_slice(&[10, 77, 0, 1]);
        packet[16..20].copy_from_slice(&[10, 77, 0, 2]);
        packet[26..28].copy_from_slice(&[0xab, 0xcd]);
        packet.extend_from_slice(payload);
        packet
    }

    #[test]
    fn addresses_are_parsed_from_ipv4_packets() {
        let parsed = addresses(&packet(17, b"x"));

        assert_eq!(parsed, Some((Ipv4Addr::new(10, 77, 0, 1), Ipv4Addr::new(10, 77, 0, 2))));
        assert_eq!(addresses(&[0x60; 40]), None);
        assert_eq!(addresses(&[0x45; 19]), None);
    }

    #[test]
    fn tcp_is_recognized_by_its_protocol_number() {
        assert!(is_tcp(&packet(6, b"x")));
        assert!(!is_tcp(&packet(17, b"x")) && !is_tcp(&[]));
    }

    #[test]
    fn udp_corruption_flips_one_bit_and_clears_the_checksum() {
        for random in 0..80 {
            let original = packet(17, b"0123456789");
            let mut corrupted = original.clone();

            assert!(corrupt(&mut corrupted, random));

            let flipped: u32 = original[28..]
                .iter()
                .zip(&corrupted[28..])
                .map(|(a, b)| (a ^ b).count_ones())
                .sum();
            assert_eq!(flipped, 1);
            assert_eq!(corrupted[..26], original[..26]);
            assert_eq!(corrupted[26..28], [0, 0]);
        }
    }

    #[test]
    fn corrupted_tcp_packet_has_a_valid_checksum() {
        for random in 0..72 {
            let original = packet(6, b"\0\0\0\0\x50\0\0\0\x12\x34\0\0a payload");
            let mut corrupted = original.clone();

            assert!(corrupt(&mut corrupted, random));

            assert_ne!(corrupted[40..], original[40..]);
            assert_eq!(corrupted[..36], original[..36]);
            assert_eq!(sum(&corrupted[20..]), sum(&original[20..]));
        }
    }

    #[test]
    fn packets_without_udp_or_tcp_payload_are_unchanged() {
        for mut other in [packet(1, b"a ping"), packet(6, b"tcp"), packet(17, b""), Vec::new()] {
            let before = other.clone();

            assert!(!corrupt(&mut other, 7));
            assert_eq!(other, before);
        }
    }
}
