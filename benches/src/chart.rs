//! A chart of requests per second by number of clients.

use crate::compare::Phases;
use crate::report::Figures;
use crate::store::Kind;
use std::fmt::Write as _;

const WIDTH: f64 = 340.0;
const HEIGHT: f64 = 220.0;
const LEFT: f64 = 60.0;
const TOP: f64 = 40.0;
/// Colours that are easy to tell apart, also for people who do not see all colours.
const SYSTEMS: [(&str, &str); 3] = [
    ("Holdfast", "#0072b2"),
    ("etcd", "#d55e00"),
    ("Vault", "#009e73"),
];

/// Writes and reads side by side, as an SVG image.
pub(crate) fn throughput(figures: &Figures) -> String {
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} {}\" font-family=\"sans-serif\" font-size=\"11\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n",
        2.0 * (WIDTH + LEFT + 20.0),
        HEIGHT + TOP + 50.0
    );
    for (column, (kind, title)) in [(Kind::Write, "Writes"), (Kind::Read, "Linearizable reads")]
        .into_iter()
        .enumerate()
    {
        let left = if column == 0 {
            LEFT
        } else {
            2.0 * LEFT + WIDTH + 20.0
        };
        let systems =
            [&figures.holdfast, &figures.etcd, &figures.vault].map(|phases| points(phases, kind));
        panel(&mut out, left, title, &systems).expect("writing to a string cannot fail");
    }
    out + "</svg>\n"
}

/// Clients and requests per second, with small values.
fn points(phases: &Phases, kind: Kind) -> Vec<(usize, f64)> {
    phases
        .iter()
        .filter(|(phase, _)| phase.kind == kind && phase.has_small_values())
        .map(|(phase, latency)| (phase.clients, latency.per_second))
        .collect()
}

fn panel(
    out: &mut String,
    left: f64,
    title: &str,
    systems: &[Vec<(usize, f64)>],
) -> std::fmt::Result {
    let highest = systems.iter().flatten().map(|(_, rate)| *rate);
    let highest = highest.fold(1.0, f64::max) * 1.05;
    let most = systems.iter().flatten().map(|(clients, _)| *clients).max();
    #[expect(clippy::cast_precision_loss, reason = "a few hundred clients")]
    let x = |clients: usize| {
        left + WIDTH * (clients as f64).log2() / (most.unwrap_or(2).max(2) as f64).log2()
    };
    let y = |rate: f64| TOP + HEIGHT * (1.0 - rate / highest);
    let bottom = TOP + HEIGHT;
    writeln!(
        out,
        "<text x=\"{left}\" y=\"20\" font-size=\"14\">{title} per second</text>\n\
         <path d=\"M{left},{TOP}V{bottom}H{}\" fill=\"none\" stroke=\"#666\"/>",
        left + WIDTH
    )?;
    for part in 0..=4 {
        let rate = highest * f64::from(part) / 4.0;
        writeln!(
            out,
            "<text x=\"{}\" y=\"{:.0}\" text-anchor=\"end\">{rate:.0}</text>",
            left - 6.0,
            y(rate) + 4.0
        )?;
    }
    for (clients, _) in &systems[0] {
        writeln!(
            out,
            "<text x=\"{:.0}\" y=\"{}\" text-anchor=\"middle\">{clients}</text>",
            x(*clients),
            bottom + 16.0
        )?;
    }
    writeln!(
        out,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">clients</text>",
        left + WIDTH / 2.0,
        bottom + 34.0
    )?;
    for (points, (name, colour)) in systems.iter().zip(SYSTEMS) {
        let Some((clients, rate)) = points.last() else {
            continue;
        };
        let line: Vec<String> = points
            .iter()
            .map(|(clients, rate)| format!("{:.0},{:.0}", x(*clients), y(*rate)))
            .collect();
        writeln!(
            out,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n\
             <text x=\"{:.0}\" y=\"{:.0}\" text-anchor=\"end\" fill=\"{colour}\">{name}</text>",
            line.join(" "),
            x(*clients),
            y(*rate) - 6.0
        )?;
    }
    Ok(())
}
