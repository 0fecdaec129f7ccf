//! Files as providers export them and spreadsheets save them give the clean file's result, or an error with the cause.

use crate::files::{folder, read, report_text};
use crate::{intensity, shipped};
use tidegate_backtest::recipe::series;
use tidegate_backtest::traces::PriceFilter;
use tidegate_backtest::{Against, Options, Traces, backtest, dollars, fleets};
use tidegate_domain::{FeedFact, FeedValue, Millis};

const SPOT: &str = "elapsed_s,us-east-1a,eu-central-1a\n0,1,1\n3600,1,0\n7200,0,1\n";
const CARBON: &str = "datetime_utc,direct_g_per_kwh,lifecycle_g_per_kwh\n\
    2025-03-14 00:00:00,100.5,200.25\n2025-03-14 01:00:00,300.5,400.25\n";
const RTT: &str = "origin,DE,NL\nDE,1.4,8.4\nNL,9.4,1.4\n";
const READINGS: &str = "at_ms,available_at_ms,fresh_until_ms,subject,signal,value\n\
    0,0,9000,aws/a,spot,0.25\n1000,1000,9000,aws/b,spot,0.5\n";
/// Newest first, as AWS lists them. The zones' first prices are from before the requested start, at different times.
const PRICES: [[&str; 5]; 5] = [
    ["us-east-1a", "m5.large", "Linux/UNIX", "0.900000", "2025-03-14T02:00:00+00:00"],
    ["us-east-1a", "m5.large", "Linux/UNIX", "0.500000", "2025-03-14T01:00:00+00:00"],
    ["eu-central-1a", "m5.large", "Linux/UNIX", "0.400000", "2025-03-14T00:00:00+00:00"],
    ["us-east-1b", "m5.large", "Linux/UNIX", "0.100000", "2025-03-13T23:17:41+00:00"],
    ["us-east-1a", "m5.large", "Linux/UNIX", "0.300000", "2025-03-13T22:41:07+00:00"],
];

fn price_lines(line: impl Fn([&str; 5]) -> String) -> String {
    PRICES.map(|row| line(row) + "\n").concat()
}

fn price_csv() -> String {
    "AvailabilityZone,InstanceType,ProductDescription,SpotPrice,Timestamp\n".to_owned()
        + &price_lines(|row| row.join(","))
}

fn price_json(rows: &[[&str; 5]]) -> String {
    let record = |[zone, instance_type, product, price, time]: &[&str; 5]| {
        serde_json::json!({ "AvailabilityZone": zone, "InstanceType": instance_type, "ProductDescription": product,
            "SpotPrice": price, "Timestamp": time })
    };
    format!("{:#}\n", serde_json::json!({ "SpotPriceHistory": rows.iter().map(record).collect::<Vec<_>>() }))
}

fn error(name: &str, content: impl AsRef<[u8]>) -> String {
    Traces::read(folder(&[("spot.csv", SPOT.as_bytes()), (name, content.as_ref())]).path()).unwrap_err().to_string()
}

/// The ways in which spreadsheets and editors save `csv`.
fn saved_forms(csv: &str) -> Vec<(&'static str, Vec<u8>)> {
    let (header, body) = csv.split_once('\n').unwrap();
    let each_row = |edit: &dyn Fn(Vec<&str>) -> String| {
        csv.lines().map(|line| edit(line.split(',').collect()) + "\n").collect::<String>()
    };
    let comma = |cell: &str| if cell.parse::<f64>().is_ok() { cell.replace('.', ",") } else { cell.to_owned() };
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        ("byte order mark", format!("\u{feff}{csv}")),
        ("CRLF", csv.replace('\n', "\r\n")),
        ("CR", csv.replace('\n', "\r")),
        ("tabs", csv.replace(',', "\t")),
        ("semicolons", format!("sep=;\n{}", csv.replace(',', ";"))),
        ("decimal commas", each_row(&|cells| cells.into_iter().map(comma).collect::<Vec<_>>().join(";"))),
        (
            "quotes",
            each_row(&|cells| format!("\"{}\"", cells.into_iter().map(comma).collect::<Vec<_>>().join("\",\""))),
        ),
        ("header case", format!("{}\n{body}", header.to_uppercase())),
        ("column order", each_row(&|cells| format!("{},{}", cells[1..].join(","), cells[0]))),
        ("blank lines", format!("\n{}", csv.replace('\n', "\n\n,,\n \n"))),
        ("trailing commas", csv.replace('\n', ",,\n")),
        ("title", format!("Exported on Monday,,\n\n# a comment\n{csv}")),
        ("remarks", format!("{header},Remarks\n{}", body.replace('\n', ",checked\n"))),
        ("repeated header", format!("{csv}{header}\n")),
        ("row numbers", format!(",{header}\n{}", body.lines().map(|line| format!("7,{line}\n")).collect::<String>())),
    ];
    let encoded = [
        ("UTF-16", utf16(&format!("\u{feff}{}", csv.replace(',', "\t")))),
        ("Windows-1252", [b"Z\xfcrich \x96 export\n", csv.as_bytes()].concat()),
    ];
    texts.into_iter().map(|(name, text)| (name, text.into_bytes())).chain(encoded).collect()
}

#[test]
fn every_format_is_read_however_it_was_saved() {
    for csv in [SPOT, CARBON, RTT, READINGS, &price_csv()] {
        let traces = |bytes: &[u8]| {
            let dir = folder(&[("spot.csv", SPOT.as_bytes()), ("DE.csv", bytes)]);
            Traces::read(dir.path()).map(|traces| Traces { notes: Vec::new(), ..traces })
        };
        let clean = traces(csv.as_bytes()).unwrap();
        for (form, bytes) in saved_forms(csv) {
            assert_eq!(traces(&bytes).as_ref(), Ok(&clean), "{form}: {csv}");
        }
    }
}

#[test]
fn electricity_maps_exports_give_the_clean_grid() {
    let clean = read(&[("spot.csv", SPOT), ("DE-2025-hourly.csv", CARBON)]).grids;
    assert_eq!(
        (clean[0].zone.as_str(), &clean[0].hours[..]),
        ("DE", &[intensity(100_500, 200_250), intensity(300_500, 400_250)][..])
    );
    let portal = "Datetime (UTC),Country,Zone name,Zone id,Carbon intensity gCO₂eq/kWh (direct),\
        Carbon intensity gCO₂eq/kWh (Life cycle),Renewable energy percentage (RE%),Data source,Data estimation method\n\
        2025-03-14 01:00:00,Germany,Germany,DE,300.5,400.25,50,\"a, b\",\n\
        2025-03-14 00:00:00,Germany,Germany,DE,100.5,200.25,50,\"a, b\",\n";
    for (name, text) in [
        ("DE_2025_hourly.csv", CARBON.to_owned()),
        ("de (1).CSV", CARBON.to_owned()),
        ("download.csv", portal.to_owned()),
        ("older.csv", portal.replace("Life cycle", "LCA").replace("intensity", "Intensity")),
        ("excel.csv", portal.replace('₂', "?").replace("2025-03-14 0", "3/14/2025 ").replace(":00:00", ":00")),
    ] {
        assert_eq!(read(&[("spot.csv", SPOT), (name, &text)]).grids, clean, "{name}");
    }
    let api = r#"{"zone":"FR","history":[{"carbonIntensity":21,"datetime":"2025-03-14T00:00:00.000Z"}]}"#;
    let two_zones = portal.replacen(",DE,", ",NL,", 1);
    let grids = read(&[("spot.csv", SPOT), ("api.json", api), ("two.csv", &two_zones)]).grids;
    let found: Vec<_> = grids.iter().map(|grid| (grid.zone.as_str(), grid.hours[0].lifecycle)).collect();
    assert_eq!(found, [("DE", 200_250), ("FR", 21_000), ("NL", 400_250)]);
}

#[test]
fn hourly_file_is_preferred_to_the_daily_one() {
    let daily = CARBON.replace("14 01", "15 00");
    let hourly = format!("{CARBON}2025-03-14 02:00:00,1,1\n");
    let traces = read(&[("spot.csv", SPOT), ("DE_2025_daily.csv", &daily), ("DE_2025_hourly.csv", &hourly)]);
    assert_eq!(traces.grids[0].hours.len(), 3);
}

#[test]
fn every_output_of_the_aws_cli_gives_the_same_prices() {
    let clean = read(&[("prices.csv", &price_csv())]).spot_prices;
    assert_eq!(clean.values().flat_map(|zones| zones.values()).map(|changes| changes.len()).sum::<usize>(), 5);
    let rule = "|+------+------+|\n";
    let table =
        price_csv().lines().map(|line| format!("||  {} ||\n{rule}", line.replace(',', " |  "))).collect::<String>();
    for (name, text) in [
        ("prices.json", price_json(&PRICES)),
        ("overlapping pages.json", price_json(&PRICES[2..]) + &price_json(&PRICES[..3])),
        ("query.json", serde_json::to_string(&PRICES).unwrap()),
        ("renamed.json", price_json(&PRICES).replace("\"SpotPrice\"", "\"p\"").replace("AvailabilityZone", "az")),
        ("padded.csv", price_csv().replace("1a,", "1a\0,")),
        ("prices.txt", price_lines(|row| format!("SPOTPRICEHISTORY\t{}", row.join("\t")))),
        ("zone ids.txt", price_lines(|row| format!("SPOTPRICEHISTORY\t{}\tuse1-az1\t{}", row[0], row[1..].join("\t")))),
        ("query", price_lines(|[a, b, c, d, e]| [e, d, b, a, c].join("\t"))),
        ("jq.csv", price_lines(|row| format!("\"{}\"", row.join("\",\"")))),
        ("table.txt", format!("------\n|  DescribeSpotPriceHistory  |\n{rule}{table}")),
    ] {
        let traces = read(&[(name, &text)]);
        assert_eq!((&traces.spot_prices, &traces.notes[..]), (&clean, &[][..]), "{name}");
    }
    let damaged = price_lines(|row| row.join("\t")).replacen("0.900000", "?", 1);
    assert_eq!(read(&[("p.txt", &damaged)]).notes, ["p: lines before the first price, not used: 1."]);
    let first_page = price_json(&PRICES).replacen('{', r#"{"NextToken": "abc","#, 1);
    for text in [first_page, price_lines(|row| row.join("\t")) + "NEXTTOKEN\tabc\n"] {
        assert!(read(&[("page", &text)]).notes[0].contains("INCOMPLETE"), "{text}");
    }
}

#[test]
fn aws_prices_and_carbon_are_billed_at_their_own_times() {
    let traces = read(&[("prices.json", &price_json(&PRICES)), ("DE.csv", CARBON)]);
    let report = backtest(&traces, &Options::default(), &shipped(), &Against::baselines()).unwrap();
    let (cell, text) = (&report.studies[0].cells[0], report.to_string());
    // Two hours and one tick of 5 minutes in eu-central-1a. The grid's two hours repeat.
    let home = &cell.scores["static-home"];
    assert_eq!(format!("{:.4} {:.4}", dollars(home.cost), home.carbon_kg), "0.8333 0.6172");
    // One move for $0.10, and $0.10 an hour in us-east-1b.
    assert_eq!(format!("{:.4}", dollars(cell.optimum().cost)), "0.3083");
    for expected in
        ["Prices: recorded", "from 2025-03-14T00:00:00Z to", "add one for US-MIDA-PJM", "hours are repeated"]
    {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn prices_beside_an_availability_trace_are_used_with_it() {
    let traces = read(&[("prices.json", &price_json(&PRICES)), ("spot.csv", SPOT)]);
    let report = backtest(&traces, &Options::default(), &shipped(), &Against::baselines()).unwrap();
    let cell = &report.studies[0].cells[0];
    // The second hour has no spot, and costs the list price of $0.40 / 0.3.
    let found = format!("{} {:.4}", cell.origin.prices, dollars(cell.scores["static-home"].cost));
    assert_eq!(found, "recorded 1.7667");
}

#[test]
fn instance_types_and_products_are_never_mixed() {
    let others = price_lines(|row| row.join(",").replace("Linux/UNIX,0", "Windows,7"))
        + &price_lines(|row| row.join(",").replace("m5.large,Linux/UNIX,0", "c5.large,Linux/UNIX,3"));
    let dir = folder(&[("prices.csv", price_csv() + &others)]);
    let select = |instance_type: Option<&str>, product: Option<&str>| {
        let (instance_type, product) = (instance_type.map(str::to_owned), product.map(str::to_owned));
        Traces::read_filtered(dir.path(), &PriceFilter { instance_type, product })
    };
    let text = report_text(&select(None, None).unwrap());
    assert!(text.contains("Not used without --product: Windows") && text.contains("Cases: 2."), "{text}");
    assert_eq!(select(Some("m5.large"), None).unwrap().spot_prices, read(&[("p.csv", &price_csv())]).spot_prices);
    let windows = select(None, Some("windows")).unwrap().spot_prices;
    assert_eq!(windows.into_keys().collect::<Vec<_>>(), [("m5.large".to_owned(), "Windows".to_owned())]);
    assert!(format!("{:?}", select(Some("m5.larg"), None)).contains("use one of c5.large, m5.large"));
    let options = Options { fleet: Some(fleet_in(&["us-east-1"])), ..Options::default() };
    assert!(format!("{:?}", series(&select(None, None).unwrap(), &options).err()).contains("--instance-type"));
}

fn fleet_in(regions: &[&str]) -> tidegate_domain::Fleet {
    let sites: Vec<_> = regions.iter().map(|region| fleets::site("aws", region)).collect();
    fleets::synthetic(&sites, 0, &[1.0], Millis(300_000))
}

#[test]
fn a_pool_pays_the_mean_of_its_zones_without_local_zones() {
    let local_zone = "us-east-1-bos-1a,m5.large,Linux/UNIX,5,2025-03-13T23:00:00Z\n";
    let traces = read(&[("prices.csv", &(price_csv() + local_zone))]);
    let options = |regions| Options { fleet: Some(fleet_in(regions)), ..Options::default() };
    let (own, elsewhere) = (options(&["us-east-1", "us-west-2"]), options(&["us-west-2"]));
    let case = series(&traces, &own).unwrap()[0].recipes[0]();
    let prices = case.readings.iter().map(|reading| match reading.fact {
        FeedFact::Region(_, FeedValue::Spot(price)) => dollars(price),
        _ => f64::NAN,
    });
    assert_eq!(prices.collect::<Vec<_>>(), [0.2, 0.3, 0.5]);
    let caveats = case.caveats.join("\n");
    assert!(caveats.contains("list price: aws/us-west-2") && caveats.contains("used: eu-central-1a, us-east-1-bos-1a"));
    assert!(format!("{:?}", series(&traces, &elsewhere).err()).contains("no pool with a `spotShare`"));
}

#[test]
fn unusable_file_is_refused_with_its_cause() {
    let json = price_json(&PRICES);
    for (name, text, expected) in [
        ("p.json", json[..json.len() / 2].to_owned(), "p.json: invalid JSON: EOF"),
        ("p.json", price_json(&[]), "p.json"),
        ("p.json", json.replace("0.500000", "free"), "p.json, record 2, column `SpotPrice`: `free`"),
        ("p.yaml", "SpotPriceHistory:\n- SpotPrice: '0.1'\n".to_owned(), "p.yaml:1: unknown header"),
        ("p.csv", price_csv().replace("0.500000", "0"), "p.csv:3, column `SpotPrice`"),
        ("p.csv", price_csv().replace("0.500000", "0,5"), "p.csv:3: the row has 6 fields"),
        ("p.csv", price_csv().replace("T02", "T01"), "p.csv:3: another row gives us-east-1a a different price"),
        ("p.csv", "AvailabilityZone,SpotPrice\nus-east-1a,0.1\n".to_owned(), "no column `Timestamp`"),
        ("t.csv", SPOT.replace("\n0,", "\n#N/A,"), "`#N/A` is not valid"),
        ("p.csv", "PK\u{3}\u{4}\0\0".to_owned(), "not a text file"),
        ("p.json", json.chars().flat_map(|c| [c, '\0']).collect(), "UTF-16 without a byte order mark"),
        ("p.csv", price_csv() + "\u{1a}", "ends with Ctrl-Z"),
        ("DE.csv", CARBON.replace("2025-03-14", "03/04/2025"), "order of day and month"),
        ("DE.csv", CARBON.replace("01:00", "00:00"), "DE.csv:3, column `datetime_utc`"),
        ("DE.csv", CARBON.replace("_g_", "_kg_"), "no carbon intensity values in g/kWh"),
        ("t.csv", "elapsed_s;a;b\n0;1;1\n3.600;1;1\n".to_owned(), "`3.600` may have a decimal mark or a thousands"),
        ("t.csv", "elapsed_s,a,b,\n0,1,1,1\n60,1,1,1\n".to_owned(), "column 4 has values but no name"),
        ("t.csv", "title\n\nelapsed_s,a,b\n\n\n0,1,x\n60,1,1\n".to_owned(), "t.csv:6, column `b`"),
        ("r.csv", READINGS.replace("1000,", "1.7E+12,"), "`1.7E+12` is not valid"),
    ] {
        let message = error(name, &text);
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn every_unused_file_is_named() {
    let unused = ["README.md", "prices.xlsx", "prices.json.gz", "report.json", "notes.txt", ".old.csv", "~$spot.csv"];
    let mut files = unused.map(|name| (name, "{}")).to_vec();
    files.extend([("spot.csv", SPOT), ("costs.csv", "BilledCost,RegionId\n")]);
    let dir = folder(&files);
    std::fs::create_dir_all(dir.path().join("a/b/c/d")).unwrap();
    let notes = Traces::read(dir.path()).unwrap().notes.join("\n");
    for name in unused.into_iter().chain(["costs.csv", "a/b/c/d"]) {
        assert!(notes.contains(name), "{name}: {notes}");
    }
}
