//! Collects figures, and prints Corten's beside stock's.

/// The figures of one control plane, in the order of measurement.
#[derive(Default)]
pub(super) struct Report(Vec<(String, f64)>);

impl Report {
    /// Records and prints a figure; its name ends with the unit.
    pub(super) fn add(&mut self, name: impl Into<String>, value: f64) {
        let name = name.into();
        println!("{name:<62} {value:>10.3}");
        self.0.push((name, value));
    }

    pub(super) fn print_beside(&self, stock: &Self) {
        println!("\n{:<62} {:>10} {:>10} {:>13}", "", "Corten", "stock", "stock/Corten");
        for (name, ours) in &self.0 {
            if let Some((_, theirs)) = stock.0.iter().find(|(other, _)| other == name) {
                let ratio = if *ours > 0.0 { format!("{:.1}", theirs / ours) } else { String::new() };
                println!("{name:<62} {ours:>10.3} {theirs:>10.3} {ratio:>13}");
            }
        }
    }
}
